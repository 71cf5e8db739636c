//! Requests to the ZooKeeper store: the decoder, and the tree behind it.

use std::net::Ipv4Addr;

use zookeeper_protocol::codec::take_frame;
use zookeeper_protocol::protocol::Request;
use zookeeper_tree::{Batch, Command, Connect, Credentials, Limits, NodeKind, Tree};

/// Small enough to be reached.
const LIMITS: Limits = Limits {
    node_bytes: 64,
    total_bytes: 4096,
    nodes: 16,
    sessions: 1,
    sessions_per_address: 1,
};

/// The frames that a client sends after its handshake. Writes pass through the log's encoding into a tree.
pub fn zookeeper_requests(bytes: &[u8]) {
    let mut tree = Tree::default();
    let connect = Connect {
        session: 0,
        password_hash: [0; 20],
        timeout_ms: 10_000,
        address: Ipv4Addr::LOCALHOST.into(),
    };
    apply(&mut tree, Command::Connect(connect));
    let session = tree.sessions().next().expect("it has connected").attachment();
    let mut input = bytes.into();
    while let Ok(Some(frame)) = take_frame(&mut input, 1 << 20) {
        let Ok((_, request)) = Request::decode(&frame) else {
            continue;
        };
        match request {
            Request::Write(write) => apply(&mut tree, Command::Write(session, Credentials::default(), write)),
            Request::Multi(writes) => apply(&mut tree, Command::Multi(session, Credentials::default(), writes)),
            Request::Close => apply(&mut tree, Command::Close(session)),
            Request::Exists { path, .. }
            | Request::GetData { path, .. }
            | Request::GetChildren { path, .. }
            | Request::GetAllChildrenNumber { path }
                if tree.node(&path).is_some() =>
            {
                assert_eq!(check(&tree, &path), 1 + tree.descendant_count(&path), "{path:?}");
            }
            _ => {}
        }
    }
    assert_eq!(check(&tree, "/"), tree.node_count());
    assert!(tree.node_count() as u64 <= LIMITS.nodes && tree.bytes() <= LIMITS.total_bytes);
    let mut restored = Tree::default();
    tree.records().for_each(|record| restored.put_record(record));
    assert_eq!(
        (restored.state_hash(), restored.bytes()),
        (tree.state_hash(), tree.bytes())
    );
}

fn apply(tree: &mut Tree, command: Command) {
    let previous = tree.last_batch(1);
    let batch = Batch {
        master: 1,
        previous,
        id: previous + 1,
        time_ms: 1,
        limits: LIMITS,
        commands: vec![command],
    };
    assert_eq!(Batch::decode(&batch.encode_behind(&[])).as_ref(), Ok(&batch));
    assert!(tree.apply(1, &batch).is_some());
}

/// Checks a subtree and returns its number of nodes.
fn check(tree: &Tree, path: &str) -> usize {
    let node = tree.node(path).expect("a listed node exists");
    let children = tree.children(path).count();
    assert_eq!(node.stat().num_children as usize, children, "{path:?}");
    if let NodeKind::Ephemeral(owner) = node.kind() {
        assert!(children == 0 && tree.session(owner).is_some(), "{path:?}");
        assert!(tree.ephemerals(owner).any(|owned| owned == path), "{path:?}");
    }
    let child = |(name, _)| check(tree, &format!("{}/{name}", path.trim_end_matches('/')));
    1 + tree.children(path).map(child).sum::<usize>()
}
