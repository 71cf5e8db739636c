use super::*;
use crate::transport::proto;
use crate::types::type_config::log_id;

const OURS: &str = "00000000-0000-0000-0000-000000000001";
const FORMER: &str = "00000000-0000-0000-0000-000000000002";
const FLAGS: [&str; 6] = ["alone", "three", "restore", "join", "spare", "alone and join"];

fn address(id: NodeId) -> String {
    format!("m{id}:5150")
}

fn members(ids: &[NodeId]) -> BTreeMap<NodeId, String> {
    ids.iter().map(|id| (*id, address(*id))).collect()
}

/// Of node 1.
fn config(flags: &str) -> ReplicaConfig {
    let mut config = ReplicaConfig::new(1, "prod", ([127, 0, 0, 1], 5150).into());
    (config.advertise, config.repair, config.is_spare) = (address(1), Some(Default::default()), flags == "spare");
    config.initial_members = members(match flags {
        "alone" | "alone and join" => &[1],
        "three" | "restore" => &[1, 2, 3],
        _ => &[],
    });
    if flags.ends_with("join") || config.is_spare {
        config.join = vec![address(2), address(3)];
    }
    if flags == "restore" {
        config.founding_terms = "a backup".into();
    }
    config
}

/// What a node responds that is described by these words.
fn response(config: &ReplicaConfig, node_id: NodeId, words: &str) -> Result<IdentifyReply, String> {
    let has = |word| words.split(' ').any(|it| it == word);
    let reply = IdentifyReply {
        cluster_name: if has("renamed") { "test" } else { "prod" }.into(),
        node_id,
        pristine: has("new"),
        joins: has("joining"),
        initial_members: config.initial_members.clone(),
        founding_terms: if has("new") || has("restored") {
            config.founding_terms.clone()
        } else {
            String::new()
        },
        cluster_id: (!has("new") || has("adopted")).then(|| if has("former") { FORMER } else { OURS }.into()),
        voters: members(if has("without") || has("learner") {
            &[2, 3, 4]
        } else {
            &[1, 2, 3, 4]
        }),
        learners: members(if has("learner") { &[1] } else { &[] }),
        leader: (has("leader") || has("deposed")).then_some(node_id),
        report: Some(proto::Report {
            leads: has("leader"),
            ..Default::default()
        }),
        last_log_id: Some(proto::LogId {
            term: 1,
            index: if has("stale") { 5 } else { 50 },
        }),
        restore: (has("successor") || has("predecessor") || has("trial")).then(|| proto::Restore {
            id: Some(if has("predecessor") { "b" } else { "c" }.into()),
            replaced: Some(if has("predecessor") { "a" } else { "b" }.into()),
            members: members(if has("trial") { &[2, 3] } else { &[1, 2, 3] }),
        }),
        ..Default::default()
    };
    if has("silent") {
        Err("timeout".into())
    } else {
        Ok(reply)
    }
}

/// `others` are nodes 2, 3 and 4. One that the flags do not name is a caller, and `-` is neither there nor calling.
fn decide(config: &ReplicaConfig, stored: &Stored, others: &str) -> Decision {
    let is_named = |id| config.initial_members.contains_key(&id) || config.join.contains(&address(id));
    let others = (2..)
        .zip(others.split(", "))
        .filter(|(id, words)| is_named(*id) || *words != "-");
    let situation = Situation {
        config,
        directory: "data".into(),
        stored: stored.clone(),
        responses: others
            .map(|(id, words)| (address(id), response(config, id, &words.replace('-', "silent"))))
            .collect(),
    };
    situation.decide()
}

fn name(decision: &Decision) -> &'static str {
    match decision {
        Decision::Resume { .. } => "resume",
        Decision::Bootstrap(_) => "bootstrap",
        Decision::Join(..) => "join",
        Decision::Repair(_) => "repair",
        Decision::Wait(_) => "wait",
        Decision::Reject(_) => "exit",
    }
}

fn member(is_only_voter: bool) -> Stored {
    Stored::Member {
        cluster_id: OURS.into(),
        is_restore: false,
        last: Some(log_id(1, 10)),
        alone_since: is_only_voter.then(|| log_id(1, 10)),
    }
}

#[test]
fn an_image_of_a_single_master_is_repaired_although_it_has_elected_itself() {
    let image = Stored::Member {
        cluster_id: OURS.into(),
        is_restore: false,
        last: Some(log_id(9, 3)),
        alone_since: Some(log_id(1, 1)),
    };
    check(&image, "follower, - | repair repair repair repair repair repair");
}

/// A row has the others, and a decision for each of [`FLAGS`].
fn check(stored: &Stored, table: &str) {
    for (others, expected) in table.trim().lines().map(|row| row.split_once('|').unwrap()) {
        let found = FLAGS.map(|flags| name(&decide(&config(flags), stored, others.trim())));
        assert_eq!(found[..], Vec::from_iter(expected.split_whitespace()), "{others}");
    }
}

#[test]
fn an_empty_directory() {
    let table = "
        -, -                            | bootstrap wait      wait      wait   wait   wait
        new, -                          | bootstrap wait      wait      wait   wait   wait
        new, new                        | bootstrap bootstrap bootstrap wait   wait   wait
        new, new joining                | bootstrap wait      wait      wait   wait   wait
        new, new, silent                | wait      wait      wait      wait   wait   wait
        new adopted, new adopted former | bootstrap exit      exit      wait   wait   wait
        renamed leader, new             | bootstrap wait      wait      exit   exit   exit
        leader, follower                | repair    repair    exit      repair repair repair
        follower, -                     | repair    repair    exit      repair repair repair
        -, -, leader                    | repair    repair    exit      repair repair repair
        leader, restored follower       | repair    repair    repair    repair repair repair
        new, new, former follower       | repair    repair    exit      repair repair repair
        restored leader, former deposed | repair    repair    repair    repair repair repair
        leader, former leader           | wait      wait      wait      wait   wait   wait
        leader learner, -               | repair    repair    exit      join   join   join
        -, -, leader learner            | repair    repair    exit      join   join   join
        follower learner, -             | repair    repair    exit      wait   repair wait
        -, -, follower learner          | repair    repair    exit      wait   repair wait
        leader without, -               | exit      exit      exit      join   join   join
        leader without, stale deposed   | exit      exit      exit      join   join   join
        -, -, former leader without     | exit      exit      exit      wait   wait   wait
        stale without, -                | exit      exit      exit      wait   wait   wait
        stale without, -, leader        | repair    repair    exit      repair repair repair";
    check(&Stored::Empty, table);
}

#[test]
fn a_directory_with_data() {
    let table = "
        -, -                        | resume resume resume resume resume resume
        new, new                    | resume resume resume resume resume resume
        stale deposed, -            | resume resume resume resume resume resume
        former leader, -            | exit   exit   resume exit   exit   exit
        former deposed, -           | resume resume resume resume resume resume
        former leader without, -    | resume resume resume resume resume resume
        former leader, stale        | resume resume resume resume resume resume";
    check(&member(false), table);
    check(&member(true), table);
    check(
        &member(false),
        "follower, - | resume resume resume resume resume resume",
    );
    check(&member(true), "follower, - | repair repair repair repair repair repair");
}

#[test]
fn a_member_of_a_restore_never_turns_to_the_cluster_that_it_has_replaced() {
    for is_only_voter in [false, true] {
        let mut stored = member(is_only_voter);
        if let Stored::Member { is_restore, .. } = &mut stored {
            *is_restore = true;
        }
        check(
            &stored,
            "former leader, former | resume resume resume resume resume resume",
        );
    }
    for (others, expected) in [
        ("former leader, successor", OURS),
        ("former leader, successor leader", OURS),
        ("former predecessor leader, successor", OURS),
        ("former predecessor, successor leader", OURS),
        ("former leader, trial without", FORMER),
    ] {
        for flags in ["three", "join", "spare"] {
            let decision = decide(&config(flags), &Stored::Empty, others);
            assert!(
                matches!(&decision, Decision::Repair(StartError::LostDirectory { cluster_id, .. }) if cluster_id == expected),
                "{flags}: {others}: {decision:?}"
            );
        }
    }
    // A new member whose flags name both.
    check(
        &Stored::Empty,
        "former leader without, trial without | exit exit exit wait wait wait",
    );
}

#[test]
fn an_interrupted_bootstrap_keeps_its_id_and_only_the_lowest_id_bootstraps() {
    let mut config = config("three");
    let decision = decide(&config, &Stored::Empty, "new, new adopted");
    assert!(matches!(decision, Decision::Bootstrap(Some(id)) if id.to_string() == OURS));
    (config.node_id, config.initial_members) = (4, members(&[2, 3, 4]));
    assert!(matches!(decide(&config, &Stored::Empty, "new, new"), Decision::Wait(none) if none.is_empty()));
}

#[test]
fn no_combination_bootstraps_beside_a_cluster_or_resumes_on_damage() {
    let kinds = [
        "-",
        "new",
        "silent",
        "leader",
        "stale",
        "leader without",
        "learner",
        "former",
        "former leader",
    ];
    let directories = [
        Stored::Empty,
        Stored::Damaged("torn".into()),
        member(false),
        member(true),
    ];
    for (number, flags) in (0..9 * 9 * 9).flat_map(|number| FLAGS.map(|flags| (number, flags))) {
        let (others, mut config) = ([1, 9, 81].map(|digit| kinds[number / digit % 9]), config(flags));
        let all = |config: &_| {
            directories
                .each_ref()
                .map(|it| name(&decide(config, it, &others.join(", "))))
        };
        let decisions @ [empty, damaged, one_of_many, only_voter] = all(&config);
        let may_bootstrap = config.join.is_empty() && others.iter().all(|it| ["-", "new"].contains(it));
        assert!(
            empty != "resume" && (empty != "bootstrap" || may_bootstrap),
            "{flags}: {others:?}"
        );
        assert_eq!(damaged, "repair");
        assert!(["resume", "exit"].contains(&one_of_many) && [one_of_many, "repair"].contains(&only_voter));
        config.repair = None;
        assert_eq!(
            all(&config),
            decisions.map(|it| if it == "repair" { "exit" } else { it })
        );
    }
}
