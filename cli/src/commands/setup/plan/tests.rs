//! The whole table: each role, in each state, with each flag.

use super::*;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Voter,
    Spare,
    Learner,
    Agent,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Day {
    New,
    /// The masters have issued its identities, which it has not installed.
    HalfJoined,
    Joined,
    /// An agent is marked gone, or a master removed.
    Gone,
    Revoked,
    /// The autopilot has made a voter a spare, or the reverse.
    Swapped,
    /// It has another machine's former address.
    Moved,
    Cloned,
    Reinstalled,
    ReinstalledWithDisk,
    BehindNat,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Token {
    Fresh,
    /// Usable, but from before the machine's end.
    Old,
    Expired,
    Missing,
}

const KINDS: [Kind; 4] = [Kind::Voter, Kind::Spare, Kind::Learner, Kind::Agent];
const TOKENS: [Token; 4] = [Token::Fresh, Token::Old, Token::Expired, Token::Missing];
const CHANGES: [fn(&mut Flags); 6] = [
    |_| {},
    |it| it.spare = true,
    |it| it.has_hosts = true,
    |it| it.kubernetes = true,
    |it| it.agent = Some(true),
    |it| it.agent = Some(false),
];

/// The steps of a master's machine without an agent, those of an agent's machine, and whether they need a token.
#[rustfmt::skip]
const TABLE: [(Day, &str, &str, bool); 11] = [
    (Day::New, "Enroll Serve(Master)", "Enroll Serve(Agent)", true),
    (Day::HalfJoined, "Enroll Serve(Master)", "Enroll Serve(Agent)", false),
    (Day::Joined, "Enroll Serve(Master)", "Enroll Serve(Agent)", false),
    (Day::BehindNat, "Enroll Serve(Master)", "Enroll Serve(Agent)", false),
    (Day::Swapped, "Enroll Serve(Master)", "Enroll Serve(Agent)", false),
    (Day::Moved, "Stop(Master) Readdress(Master) Start(Master) Enroll Serve(Master)", "Stop(Agent) Enroll Serve(Agent)", false),
    (Day::Reinstalled, "Enroll Serve(Master)", "Enroll Serve(Agent)", true),
    (Day::ReinstalledWithDisk, "Enroll Serve(Master)", "Enroll Serve(Agent)", true),
    (
        Day::Gone,
        "Stop(Master) SetDataAside(Master) DiscardIdentity(Master) Enroll Serve(Master)",
        "Stop(Agent) DiscardIdentity(Agent) Enroll ForgetAgentId Serve(Agent)",
        true,
    ),
    (
        Day::Revoked,
        "Stop(Master) SetDataAside(Master) DiscardIdentity(Master) DiscardIdentity(Operator) Enroll Serve(Master)",
        "Stop(Agent) DiscardIdentity(Agent) Enroll Serve(Agent)",
        true,
    ),
    (
        Day::Cloned,
        "Stop(Master) SetDataAside(Master) DiscardIdentity(Master) DiscardIdentity(Operator) Enroll Serve(Master)",
        "Stop(Agent) SetDataAside(Agent) DiscardIdentity(Agent) Enroll Serve(Agent)",
        true,
    ),
];

fn empty_machine() -> Locals {
    ROLES.map(|role| Local {
        role,
        ..Local::default()
    })
}

fn local(role: Role, day: Day, token: Token) -> Local {
    let is_installed = !matches!(
        day,
        Day::New | Day::HalfJoined | Day::Reinstalled | Day::ReinstalledWithDisk
    );
    let ended = |denial| {
        if token == Token::Fresh {
            State::Ended
        } else {
            State::Barred(denial)
        }
    };
    let standing = Standing {
        state: match (day, &role) {
            (Day::New | Day::Reinstalled | Day::ReinstalledWithDisk, _) => State::New,
            (Day::Gone, Role::Master) => State::Ended,
            (Day::Gone, Role::Agent) => ended(Denial::Gone),
            (Day::Revoked, _) => ended(Denial::Revoked),
            (Day::Cloned, Role::Master | Role::Agent) => State::Copy,
            _ => State::Live,
        },
        has_obsolete_data: role.is_service() && (day == Day::Gone || (day, &role) == (Day::Revoked, &Role::Master)),
        ..Standing::default()
    };
    Local {
        has_identity: is_installed,
        is_enrolled: is_installed,
        is_configured: is_installed,
        has_data: role.is_service() && (is_installed || day == Day::ReinstalledWithDisk),
        is_running: role.is_service() && is_installed && !matches!(day, Day::Moved | Day::Cloned),
        has_moved: matches!(day, Day::Moved | Day::Cloned),
        role,
        standing,
        ..Local::default()
    }
}

fn case(kind: Kind, day: Day, token: Token) -> (Flags, Locals, Cluster) {
    let (mut flags, mut machine) = (Flags::default(), empty_machine());
    let role = if kind == Kind::Agent { Role::Agent } else { Role::Master };
    flags.token = (token != Token::Missing).then_some(role);
    if kind == Kind::Agent {
        machine[1] = local(Role::Agent, day, token);
    } else {
        (machine[0], machine[3]) = (local(Role::Master, day, token), local(Role::Operator, day, token));
        let is_member = !matches!(day, Day::New | Day::HalfJoined | Day::Gone | Day::Revoked);
        machine[0].standing.is_voter =
            is_member && kind != Kind::Learner && (kind == Kind::Voter) != (day == Day::Swapped);
        machine[0].is_spare = kind == Kind::Spare && machine[0].has_data;
        flags.spare = kind == Kind::Spare;
        flags.agent = flags.token.as_ref().map(|_| false);
    }
    let denial = match token {
        Token::Expired => Some(Denial::ExpiredToken),
        Token::Missing => Some(Denial::UnknownToken),
        _ => None,
    };
    (flags, machine, Cluster::Reached(denial))
}

fn outcome(flags: &Flags, machine: &Locals, cluster: &Cluster) -> Result<String, String> {
    let plan = decide(flags, machine, cluster)?;
    Ok(Vec::from_iter(plan.steps.iter().map(|it| format!("{it:?}"))).join(" "))
}

#[test]
fn each_role_in_each_state_gets_its_steps_or_is_told_about_the_token() {
    for (day, of_master, of_agent, needs_token) in TABLE {
        for (kind, token) in KINDS.into_iter().flat_map(|kind| TOKENS.map(|token| (kind, token))) {
            let (flags, machine, cluster) = case(kind, day, token);
            let has_ended = day == Day::Revoked || (day, kind) == (Day::Gone, Kind::Agent);
            let refusal = match token {
                Token::Old | Token::Expired | Token::Missing if has_ended => {
                    Some("a token that was created afterwards")
                }
                Token::Missing if machine.iter().all(|it| !it.has_identity) => Some("token"),
                Token::Missing if needs_token => Some("run `mesoraft join` with a"),
                Token::Expired if needs_token => Some("the token has expired"),
                _ => None,
            };
            let (found, name) = (
                outcome(&flags, &machine, &cluster),
                format!("{kind:?} {day:?} {token:?}"),
            );
            match refusal {
                Some(text) => assert!(
                    found.as_ref().is_err_and(|it| it.to_lowercase().contains(text)),
                    "{name}: {found:?}"
                ),
                None => assert_eq!(
                    found.as_deref(),
                    Ok(if kind == Kind::Agent { of_agent } else { of_master }),
                    "{name}"
                ),
            }
        }
    }
}

#[test]
fn a_changed_flag_takes_effect_or_is_rejected_by_name() {
    for (day, ..) in TABLE {
        for (kind, change) in KINDS.into_iter().flat_map(|kind| CHANGES.map(|change| (kind, change))) {
            let (mut flags, machine, cluster) = case(kind, day, Token::Fresh);
            change(&mut flags);
            let votes = machine[0].standing.is_voter && !machine[0].is_spare && day != Day::Cloned;
            let rejected = match kind {
                Kind::Agent if flags.has_hosts => Some("--hosts"),
                Kind::Agent if flags.agent == Some(false) => Some("--agent=false"),
                _ if flags.spare && (votes || kind == Kind::Agent) => Some("--spare"),
                _ => None,
            };
            let (plan, name) = (
                decide(&flags, &machine, &cluster),
                format!("{kind:?} {day:?} {flags:?}"),
            );
            if let Some(flag) = rejected {
                assert!(plan.is_err_and(|it| it.starts_with(flag)), "{name}");
                continue;
            }
            let serves = |role| plan.as_ref().expect(&name).steps.contains(&Step::Serve(role));
            assert_eq!(serves(Role::Agent), flags.agent != Some(false), "{name}");
            assert_eq!(serves(Role::Manager), flags.kubernetes && kind != Kind::Agent, "{name}");
        }
    }
}

#[test]
fn an_agent_leaves_a_masters_machine_only_once_it_has_ended() {
    for (day, expected) in [
        (Day::Joined, Err("leave --agent_only")),
        (Day::Gone, Ok("UninstallAgent Enroll Serve(Master)")),
        (Day::Revoked, Ok("UninstallAgent Enroll Serve(Master)")),
    ] {
        let (flags, mut machine, cluster) = case(Kind::Voter, Day::Joined, Token::Expired);
        machine[1] = local(Role::Agent, day, Token::Expired);
        check(&outcome(&flags, &machine, &cluster), expected);
        let unchanged = Flags { agent: None, ..flags };
        let expected = if day == Day::Joined {
            Ok("Enroll Serve(Master) Serve(Agent)")
        } else {
            Err("add --agent=false")
        };
        check(&outcome(&unchanged, &machine, &cluster), expected);
    }
}

fn check(found: &Result<String, String>, expected: Result<&str, &str>) {
    match (found, expected) {
        (Ok(found), Ok(expected)) if found == expected => {}
        (Err(found), Err(expected)) if found.contains(expected) => {
            assert!(!found.contains("delete") && !found.contains("remove "), "{found}");
        }
        _ => panic!("expected {expected:?}, found {found:?}"),
    }
}

#[test]
fn data_of_another_cluster_is_kept_and_blocks_until_the_machine_has_left() {
    for (origin, is_recognized, expected) in [
        (
            Origin::Foreign,
            true,
            Err("`mesoraft leave` first, which keeps the data"),
        ),
        (Origin::Unknown, false, Err("belongs to another cluster")),
        (Origin::Unknown, true, Ok("Enroll Serve(Agent)")),
        (Origin::Left, false, Ok("SetDataAside(Agent) Enroll Serve(Agent)")),
    ] {
        let (flags, mut machine, cluster) = case(Kind::Agent, Day::ReinstalledWithDisk, Token::Fresh);
        (machine[1].origin, machine[1].standing.is_recognized) = (origin, is_recognized);
        check(&outcome(&flags, &machine, &cluster), expected);
    }
}

#[test]
fn a_service_that_still_runs_at_its_former_address_is_no_clone() {
    let (flags, mut machine, cluster) = case(Kind::Agent, Day::Cloned, Token::Missing);
    machine[1].is_running = true;
    check(
        &outcome(&flags, &machine, &cluster),
        Ok("Stop(Agent) Enroll Serve(Agent)"),
    );
}

#[test]
fn init_bootstraps_only_a_machine_without_a_cluster_and_otherwise_starts_its_master() {
    let (restore, restored, key) = ((Some(false), true), (Some(true), true), (None, true));
    for (day, (is_restored, has_key), expected) in [
        (Day::New, (None, false), Ok("Bootstrap(New) Start(Master)")),
        (Day::New, restore, Ok("Bootstrap(Backup) Start(Master)")),
        (Day::Joined, key, Ok("Start(Master)")),
        (Day::Joined, restored, Ok("Start(Master)")),
        (Day::Joined, restore, Err("to restore over it")),
        (Day::Moved, key, Ok("Stop(Master) Readdress(Master) Start(Master)")),
        (Day::ReinstalledWithDisk, key, Ok("Bootstrap(Disk) Start(Master)")),
        (Day::ReinstalledWithDisk, (None, false), Err("--secrets_key")),
        (Day::ReinstalledWithDisk, restore, Err("to restore over it")),
    ] {
        let (mut flags, mut machine, _) = case(Kind::Voter, day, Token::Fresh);
        machine[0].is_recoverable = machine[0].has_data;
        let mut init = Init {
            is_restored,
            has_key,
            conflict: None,
        };
        flags.init = Some(init.clone());
        check(&outcome(&flags, &machine, &Cluster::Unreached), expected);
        init.conflict = Some("another name".to_owned());
        flags.init = Some(init);
        let expected = if day == Day::New { expected } else { Err("another name") };
        check(&outcome(&flags, &machine, &Cluster::Unreached), expected);
    }
}
