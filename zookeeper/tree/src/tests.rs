//! What the comparison with a real ZooKeeper cannot show: batches, records, limits and the leader's node.

use bytes::Bytes;
use proptest::prelude::*;

use crate::*;

const TERM: u64 = 1;
const LEADER: &str = "/mesos/json.info_0000000101";

struct Fixture {
    tree: Tree,
    limits: Limits,
    time_ms: i64,
    session: Attachment,
}

impl Fixture {
    fn new() -> Fixture {
        let mut fixture = Fixture {
            tree: Tree::default(),
            limits: Limits {
                node_bytes: 100,
                total_bytes: 10_000,
                nodes: 100,
                sessions: 10,
                sessions_per_address: 10,
            },
            time_ms: 0,
            session: Attachment {
                session: 0,
                generation: 0,
            },
        };
        fixture.announce(101);
        fixture.session = fixture.connect(0, 1).unwrap();
        fixture
    }

    fn batch(&self, command: Command) -> Batch {
        let previous = self.tree.last_batch(1);
        Batch {
            master: 1,
            previous,
            id: previous + 1,
            time_ms: self.time_ms,
            limits: self.limits,
            commands: vec![command],
        }
    }

    fn run(&mut self, command: Command) -> Result<Outcome, Code> {
        let batch = Batch::decode(&self.batch(command).encode_behind(&[])).unwrap();
        match self.tree.apply(TERM, &batch).unwrap().pop() {
            Some(Effect::Done(_, Outcome::Rejected(code) | Outcome::ImportRejected(_, code))) => Err(code),
            Some(Effect::Done(_, outcome)) => Ok(outcome),
            other => panic!("{other:?}"),
        }
    }

    fn announce(&mut self, rank: i64) {
        let (path, data) = (format!("/mesos/json.info_{rank:010}"), Bytes::new());
        self.run(Command::Announce(Announce { rank, path, data })).unwrap();
    }

    fn connect(&mut self, session: i64, password: u8) -> Result<Attachment, Code> {
        let connect = Connect {
            session,
            password_hash: [password; 20],
            timeout_ms: 4_000,
            address: [10, 0, 0, 1].into(),
        };
        match self.run(Command::Connect(connect))? {
            Outcome::Connected(attachment) => Ok(attachment),
            other => panic!("{other:?}"),
        }
    }

    fn write(&mut self, operation: Operation) -> Code {
        let superuser = Credentials {
            is_superuser: true,
            ..Credentials::default()
        };
        self.run(Command::Write(self.session, superuser, operation))
            .err()
            .unwrap_or(Code::OK)
    }
}

fn create(path: &str, mode: i32) -> Operation {
    Operation::Create(Create {
        path: path.to_owned(),
        data: None,
        acl: vec![Acl::world(Acl::ALL)],
        mode,
        ttl_ms: (mode >= Create::TTL).then_some(100),
        with_stat: true,
    })
}

fn set(path: &str, bytes: usize) -> Operation {
    Operation::SetData {
        path: path.to_owned(),
        data: Some(vec![7; bytes].into()),
        version: -1,
    }
}

fn set_acl(path: &str, permissions: i32) -> Operation {
    Operation::SetAcl {
        path: path.to_owned(),
        acl: vec![Acl::world(permissions)],
        version: -1,
    }
}

fn delete(path: &str) -> Operation {
    Operation::Delete {
        path: path.to_owned(),
        version: -1,
    }
}

#[test]
fn a_quota_counts_its_subtree_and_is_enforced_only_by_the_current_rules() {
    const LIMITS: &str = "/zookeeper/quota/a/zookeeper_limits";
    let mut store = Fixture::new();
    for path in ["/a", "/a/b", "/a/b/c", "/ab", "/zookeeper/quota/a", LIMITS] {
        assert_eq!(store.write(create(path, Create::PERSISTENT)), Code::OK);
    }
    let limits = Operation::SetData {
        path: LIMITS.to_owned(),
        data: Some("count=1,bytes=-1=;byteHardLimit=10;countHardLimit=4".into()),
        version: -1,
    };
    let writes = [
        (set("/a/b/c", 20), Code::OK),
        (limits, Code::OK),
        (set("/a", 1), Code::QUOTA_EXCEEDED),
        (set("/a/b/c", 15), Code::OK),
        (set("/ab", 50), Code::OK),
        (create("/a/d", Create::EPHEMERAL), Code::OK),
        (create("/a/e", Create::PERSISTENT), Code::QUOTA_EXCEEDED),
        (delete("/a/b/c"), Code::OK),
        (set("/a", 10), Code::OK),
    ];
    for (operation, code) in writes {
        assert_eq!(store.write(operation.clone()), code, "{operation:?}");
    }
    let statistics = |tree: &Tree| tree.quota_statistics("/zookeeper/quota/a/zookeeper_stats").unwrap();
    assert_eq!(statistics(&store.tree), b"count=3,bytes=10");
    let batch = store.batch(Command::Write(store.session, Credentials::default(), set("/a/b", 5)));
    store.tree.apply_without_quotas(TERM, &batch).unwrap();
    assert_eq!(statistics(&store.tree), b"count=3,bytes=15");

    let records: Vec<Record> = store.tree.records().collect();
    let (mut forwards, mut backwards) = (Tree::default(), Tree::default());
    records.iter().for_each(|record| forwards.put_record(record.clone()));
    records
        .into_iter()
        .rev()
        .for_each(|record| backwards.put_record(record));
    assert!(forwards == store.tree && backwards == store.tree);
}

#[test]
fn a_batch_is_applied_once_and_only_after_its_predecessor() {
    let mut store = Fixture::new();
    let first = store.batch(Command::Sync);
    let second = Batch {
        previous: first.id,
        id: first.id + 1,
        ..first.clone()
    };
    let applied =
        [&second, &first, &first, &second, &first, &second].map(|batch| store.tree.apply(TERM, batch).is_some());
    assert_eq!(applied, [false, true, false, true, false, false]);
}

#[test]
fn resuming_needs_the_password_and_fences_the_former_connection() {
    let mut store = Fixture::new();
    assert_eq!(store.connect(store.session.session, 2), Err(Code::SESSION_EXPIRED));
    assert_eq!(store.write(set("/", 1)), Code::OK);
    store.connect(store.session.session, 1).unwrap();
    assert_eq!(store.write(set("/", 1)), Code::SESSION_MOVED);
}

#[test]
fn an_expiry_is_void_after_a_resumption_an_election_or_a_heartbeat() {
    let mut store = Fixture::new();
    store.write(create("/lock", Create::EPHEMERAL));
    let resumed = store.connect(store.session.session, 1).unwrap();
    for (attachment, term, last_batch, survives) in [
        (store.session, TERM, None, true),
        (resumed, TERM - 1, None, true),
        (resumed, TERM, Some(1), true),
        (resumed, TERM, None, false),
    ] {
        let outcome = store.run(Command::Expire(Expire {
            attachment,
            term,
            last_batch,
        }));
        assert_eq!(
            (outcome.is_err(), store.tree.node("/lock").is_some()),
            (survives, survives)
        );
    }
}

#[test]
fn not_even_the_superuser_can_change_hide_or_imitate_the_leader() {
    let mut store = Fixture::new();
    let imitations =
        ["json.info_x", "info_x", "a_1", "0", "a_-1_", "a_0x1"].map(|name| create(&format!("/mesos/{name}"), 0));
    let changes = [
        delete(LEADER),
        set(LEADER, 1),
        set_acl(LEADER, Acl::ALL),
        set_acl("/mesos", Acl::ADMIN),
    ];
    for operation in imitations.into_iter().chain(changes) {
        assert_eq!(store.write(operation.clone()), Code::NO_AUTH, "{operation:?}");
    }
    assert_eq!(store.write(create("/mesos/log_replicas", 0)), Code::OK);
    assert_eq!(store.write(set_acl("/mesos", Acl::READ)), Code::OK);
    store.limits.nodes = 1;
    store.announce(302);
    store.announce(203);
    let names: Vec<&str> = store.tree.children("/mesos").map(|(name, _)| name).collect();
    assert_eq!(names, ["json.info_0000000302", "log_replicas"]);
}

#[test]
fn a_full_store_rejects_only_growth() {
    let mut store = Fixture::new();
    store.write(create("/a", 0));
    assert_eq!(
        [101, 100, 50].map(|bytes| store.write(set("/a", bytes))),
        [Code::QUOTA_EXCEEDED, Code::OK, Code::OK]
    );
    store.limits.total_bytes = 1;
    assert_eq!(
        [51, 50, 1].map(|bytes| store.write(set("/a", bytes))),
        [Code::QUOTA_EXCEEDED, Code::OK, Code::OK]
    );
    assert_eq!(store.write(delete("/a")), Code::OK);
    store.limits.sessions_per_address = 1;
    assert_eq!(store.connect(0, 1), Err(Code::QUOTA_EXCEEDED));
    store.connect(store.session.session, 1).unwrap();
}

#[test]
fn a_sweep_deletes_only_what_is_still_expired() {
    let mut store = Fixture::new();
    for (path, mode) in [
        ("/new", Create::CONTAINER),
        ("/used", Create::CONTAINER),
        ("/used/a", 0),
        ("/ttl", Create::TTL),
    ] {
        store.write(create(path, mode));
    }
    assert_eq!(store.tree.expired_nodes(100).count(), 0);
    store.write(delete("/used/a"));
    store.time_ms = 101;
    assert_eq!(Vec::from_iter(store.tree.expired_nodes(101)), ["/ttl", "/used"]);
    store.write(set("/ttl", 1));
    for (path, survives) in [("/ttl", true), ("/used", false)] {
        store.run(Command::Sweep(path.to_owned())).unwrap();
        assert_eq!(store.tree.node(path).is_some(), survives);
    }
}

#[test]
fn an_import_is_atomic_and_repeatable_and_keeps_the_metadata() {
    let mut store = Fixture::new();
    let stat = Stat {
        czxid: 9 << 32,
        pzxid: 5,
        version: 4,
        cversion: 13,
        num_children: 1,
        ..Stat::default()
    };
    let import = |paths: [&str; 2]| {
        let node = |path: &str| ImportedNode {
            path: path.to_owned(),
            data: None,
            acl: vec![Acl::world(Acl::ALL)],
            stat,
        };
        Command::Import(Import {
            nodes: paths.map(node).into(),
            ..Import::default()
        })
    };
    assert_eq!(store.run(import(["/a", "/b/c"])).err(), Some(Code::NO_NODE));
    assert_eq!(store.tree.node("/a"), None);
    for _ in 0..2 {
        store.run(import(["/a", "/a/b"])).unwrap();
        assert_eq!(store.tree.node("/a").unwrap().stat(), stat);
    }
    store.write(create("/a/", Create::PERSISTENT_SEQUENTIAL));
    assert!(store.tree.node("/a/0000000007").unwrap().czxid > stat.czxid);
}

#[test]
fn an_ip_acl_matches_by_prefix() {
    let client = Credentials {
        address: Some([10, 1, 2, 3].into()),
        ..Credentials::default()
    };
    let allows = |id: &str| {
        client.allows(
            &[Acl {
                permissions: Acl::READ,
                scheme: "ip".to_owned(),
                id: id.to_owned(),
            }],
            Acl::READ,
        )
    };
    assert_eq!(["10.1.2.3", "10.1.2.2/31", "0.0.0.0/0"].map(allows), [true; 3]);
    assert_eq!(
        ["10.1.2.2", "10.1.2.0/31", "10.1.2.3/33", "::/0"].map(allows),
        [false; 4]
    );
}

fn operation() -> impl Strategy<Value = Operation> {
    ("(/(a|a-|b)){1,2}", 0..12).prop_map(|(path, kind)| match kind {
        0..=6 => create(&path, kind),
        7 => set_acl(&path, Acl::ALL - Acl::WRITE),
        8 | 9 => set(&path, path.len()),
        _ => delete(&path),
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn indexes_and_hash_follow_from_the_records(
        multis in prop::collection::vec(prop::collection::vec(operation(), 1..3), 0..80),
        is_restored: bool,
    ) {
        let mut store = Fixture::new();
        for operations in multis {
            let before = store.tree.nodes.clone();
            let outcome = store.run(Command::Multi(store.session, Credentials::default(), operations));
            let has_failed = matches!(outcome, Ok(Outcome::Multi(results)) if results[0].is_err());
            prop_assert_eq!(has_failed, store.tree.nodes == before);
        }
        let (mut tree, mut copy) = (store.tree, Tree::default());
        if is_restored {
            tree.finish_restore(0);
            prop_assert_eq!((tree.session_count(), tree.ephemeral_count()), (0, 1));
        }
        for record in tree.records() {
            copy.put_record(postcard::from_bytes(&encode(&record, Vec::new())).unwrap());
        }
        prop_assert_eq!(&copy, &tree);
        prop_assert_eq!(tree.records().map(|record| record.hash()).fold(0, u128::wrapping_add), tree.state_hash());
        for (key, node) in &tree.nodes {
            let path = path::of_key(key);
            prop_assert_eq!(tree.children(&path).count(), node.children as usize);
            let below = tree.children(&path).map(|(name, _)| format!("{}/{name}", path::stem(&path)));
            let descendants: usize = below.map(|child| 1 + tree.descendant_count(&child)).sum();
            prop_assert_eq!(tree.descendant_count(&path), descendants);
        }
    }
}
