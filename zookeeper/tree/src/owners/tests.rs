use super::*;
use crate::{Acl, Announce, Attachment, Batch, Command, Connect, Effect, Limits, Outcome};

/// A store in which a client without an identity has created `/old`.
struct Store {
    tree: Tree,
    session: Attachment,
    grants: Grants,
}

fn run(tree: &mut Tree, command: Command) -> Outcome {
    let batch = Batch {
        master: 1,
        previous: tree.last_batch(1),
        id: tree.last_batch(1) + 1,
        time_ms: 1,
        limits: Limits {
            node_bytes: 100,
            total_bytes: 10_000,
            nodes: 100,
            sessions: 1,
            sessions_per_address: 1,
        },
        commands: vec![command],
    };
    let batch = Batch::decode(&batch.encode_behind(&[])).unwrap();
    match tree.apply(1, &batch).unwrap().pop() {
        Some(Effect::Done(_, outcome)) => outcome,
        other => panic!("{other:?}"),
    }
}

fn create(path: &str, mode: i32) -> Operation {
    Operation::Create(Create {
        path: path.into(),
        data: None,
        acl: vec![Acl::world(Acl::ALL)],
        mode,
        ttl_ms: None,
        with_stat: false,
    })
}

fn delete(path: &str) -> Operation {
    let (path, version) = (path.into(), -1);
    Operation::Delete { path, version }
}

impl Store {
    fn new() -> Store {
        let mut tree = Tree::default();
        let (rank, path, data) = (1, "/prod/mesos/json.info_1".into(), "".into());
        run(&mut tree, Command::Announce(Announce { rank, path, data }));
        let connect = Connect {
            session: 0,
            password_hash: [0; 20],
            timeout_ms: 1,
            address: [127, 0, 0, 1].into(),
        };
        let Outcome::Connected(session) = run(&mut tree, Command::Connect(connect)) else {
            panic!("no session");
        };
        let old = create("/old", Create::PERSISTENT);
        run(&mut tree, Command::Write(session, Credentials::default(), old));
        let grants = Grants::new();
        Store { tree, session, grants }
    }

    fn write(&mut self, name: &str, operations: Vec<Operation>) -> Code {
        let tenant = Tenant {
            name: name.into(),
            alias: None,
            is_operator: name == "admin",
        };
        let writer = self
            .tree
            .writer(Credentials::default(), tenant, &self.grants, &operations);
        let Outcome::Multi(results) = run(
            &mut self.tree,
            Command::MultiAs(self.session, writer.into(), operations),
        ) else {
            panic!("no results");
        };
        let mut copy = Tree::default();
        self.tree.records().for_each(|it| copy.put_record(it));
        assert_eq!(copy, self.tree);
        let sum = self.tree.records().fold(0, |sum, it| it.hash().wrapping_add(sum));
        assert_eq!(sum, self.tree.state_hash());
        let mut codes = results.into_iter().filter_map(Result::err);
        codes.find(|it| *it != Code::OK).unwrap_or(Code::OK)
    }

    fn create(&mut self, name: &str, path: &str) -> Code {
        self.write(name, vec![create(path, Create::PERSISTENT)])
    }
}

#[test]
fn a_tree_belongs_to_its_creator_until_it_is_deleted() {
    let mut store = Store::new();
    for top in ["/shop", "/prod/shop", "/prod/mesos/shop"] {
        assert_eq!(store.create("shop", top), Code::OK);
        assert_eq!(store.create("batch", &format!("{top}/a")), Code::NO_AUTH);
        assert_eq!(store.create("batch", &format!("{top}/missing/a")), Code::NO_AUTH);
        assert_eq!(store.create("batch", &format!("/zookeeper/quota{top}")), Code::NO_AUTH);
        assert_eq!(store.write("batch", vec![delete(top)]), Code::NO_AUTH);
        assert_eq!(store.write("admin", vec![delete(top)]), Code::OK);
        assert_eq!(store.create("batch", top), Code::OK);
        assert_eq!(store.tree.owner(top), Some("batch"));
    }
    assert_eq!(
        store.write("shop", vec![create("/lock-", Create::EPHEMERAL_SEQUENTIAL)]),
        Code::OK
    );
    assert_eq!(store.tree.unowned_trees(), ["/old"]);
    let session = store.session;
    run(&mut store.tree, Command::Close(session));
    assert_eq!(store.tree.owners.len(), 3);
}

#[test]
fn the_masters_nodes_exist_for_all_and_only_operators_change_them() {
    let mut store = Store::new();
    let lock_out = || {
        let (path, acl, version) = ("/".into(), vec![Acl::world(Acl::READ)], -1);
        vec![Operation::SetAcl { path, acl, version }]
    };
    assert_eq!(store.create("shop", "/prod"), Code::NODE_EXISTS);
    assert_eq!(store.create("shop", "/zookeeper/mine"), Code::NO_AUTH);
    assert_eq!(store.write("shop", lock_out()), Code::NO_AUTH);
    assert_eq!(store.write("admin", lock_out()), Code::OK);
}

#[test]
fn an_older_tree_goes_to_the_first_framework_that_changes_it() {
    let mut store = Store::new();
    assert_eq!(store.create("batch", "/old"), Code::NODE_EXISTS);
    let undone = vec![create("/old/a", Create::PERSISTENT), delete("/old/missing")];
    assert_eq!(store.write("batch", undone), Code::NO_NODE);
    assert_eq!(store.create("admin", "/old/a"), Code::OK);
    assert_eq!(store.tree.owner("/old"), None);
    assert_eq!(store.create("shop", "/old/b"), Code::OK);
    assert_eq!(store.create("batch", "/old/c"), Code::NO_AUTH);
}

#[test]
fn a_grant_shares_a_tree_and_keeps_others_from_taking_it() {
    let mut store = Store::new();
    assert_eq!(store.create("shop", "/shop"), Code::OK);
    store.grants = ["/shop", "/old", "/new"]
        .map(|top| (top.into(), vec!["batch".into()]))
        .into();
    for path in ["/shop/a", "/old/a", "/new"] {
        assert_eq!(store.create("other", path), Code::NO_AUTH);
        assert_eq!(store.create("batch", path), Code::OK);
    }
    assert_eq!(store.create("shop", "/shop/b"), Code::OK);
    store.tree.disown("/shop", "shop");
    store.grants.clear();
    assert_eq!(store.create("shop", "/shop/c"), Code::NO_AUTH);
}
