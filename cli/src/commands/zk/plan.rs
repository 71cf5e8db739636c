//! Compares two trees and decides what a copy has to do. No I/O.
//!
//! The unit of a copy is a whole subtree, such as `/marathon`: merging two states of one framework would corrupt it. The nodes
//! above the units are shared with other clients, so they are only created if they are missing.

use std::collections::{BTreeMap, BTreeSet};

use zookeeper_protocol::client::{Mode, Node};

/// The root, each further ancestor, and the path itself.
pub(super) fn prefixes(path: &str) -> impl Iterator<Item = &str> {
    let ancestors = path.match_indices('/').map(|(end, _)| &path[..end.max(1)]);
    ancestors.chain((path != "/").then_some(path))
}

pub(super) fn is_within(path: &str, ancestor: &str) -> bool {
    prefixes(path).any(|prefix| prefix == ancestor)
}

/// The nodes of one side. The order of paths puts parents first.
#[derive(Debug, Default)]
pub(super) struct Tree {
    pub(super) nodes: BTreeMap<String, Node>,
    pub(super) ephemerals: BTreeSet<String>,
    /// The last zxid of an ensemble.
    pub(super) zxid: i64,
}

impl Tree {
    pub(super) fn insert(&mut self, node: Node) {
        if node.mode == Mode::Ephemeral {
            self.ephemerals.insert(node.path);
        } else {
            self.nodes.insert(node.path.clone(), node);
        }
    }
}

/// The extent and fidelity of a copy.
pub(super) struct Scope {
    pub(super) path: String,
    pub(super) leader_directory: String,
    /// Only the masters accept times and zxids.
    pub(super) keeps_times: bool,
}

/// The changes that make the destination equal to the source.
#[derive(Debug, Default)]
pub(super) struct Plan {
    /// Children first.
    pub(super) remove: Vec<String>,
    /// Parents first.
    pub(super) create: Vec<Node>,
    /// The new state of `/`, which cannot be deleted and created.
    pub(super) root: Option<Node>,
    /// The units whose contents would be overwritten, each with one difference.
    pub(super) conflicts: BTreeMap<String, String>,
}

impl Plan {
    /// One reason that the plan is not empty.
    pub(super) fn difference(&self) -> Option<String> {
        let missing = || {
            self.create
                .first()
                .map(|node| format!("{} exists on one side only", node.path))
        };
        let root = || self.root.as_ref().map(|_| "/ differs".to_owned());
        self.conflicts.values().next().cloned().or_else(missing).or_else(root)
    }
}

impl Scope {
    /// The top of the unit that has this path; `None` for a shared node.
    pub(super) fn unit<'a>(&self, path: &'a str) -> Option<&'a str> {
        prefixes(path).find(|prefix| is_within(prefix, &self.path) && !is_within(&self.leader_directory, prefix))
    }

    pub(super) fn plan(&self, source: &Tree, destination: &Tree) -> Plan {
        let (source, destination) = (&source.nodes, &destination.nodes);
        let mut plan = Plan::default();
        for path in source.keys().chain(destination.keys()) {
            if let Some(unit) = self.unit(path)
                && source.contains_key(unit)
                && destination.contains_key(unit)
                && let Some(difference) = self.compare(source.get(path).zip(destination.get(path)))
            {
                plan.conflicts
                    .entry(unit.to_owned())
                    .or_insert_with(|| format!("{path} {difference}"));
            }
        }
        let is_replaced = |path: &str| self.unit(path).is_some_and(|unit| plan.conflicts.contains_key(unit));
        plan.remove = destination
            .keys()
            .rev()
            .filter(|path| is_replaced(path))
            .cloned()
            .collect();
        let is_created = |node: &&Node| is_replaced(&node.path) || !destination.contains_key(&node.path);
        plan.create = source.values().filter(is_created).cloned().collect();
        if let ("/", Some(source), Some(destination)) = (&*self.path, source.get("/"), destination.get("/")) {
            merge_roots(source, destination, &mut plan);
        }
        plan
    }

    /// Ignores the mode, which an ensemble does not reveal, and `cversion` and `pzxid`, which change when ephemerals go.
    fn compare(&self, pair: Option<(&Node, &Node)>) -> Option<&'static str> {
        let Some((a, b)) = pair else {
            return Some("exists on one side only");
        };
        let times = |Node { stat, .. }: &Node| (stat.ctime, stat.mtime, stat.czxid, stat.mzxid);
        let checks = [
            (a.data != b.data, "has different data"),
            (a.acl != b.acl, "has a different ACL"),
            (a.stat.version != b.stat.version, "has a different version"),
            (a.stat.aversion != b.stat.aversion, "has a different ACL version"),
            (
                a.stat.sequence() != b.stat.sequence(),
                "has a different sequence counter",
            ),
            (self.keeps_times && times(a) != times(b), "has different times or zxids"),
        ];
        checks.into_iter().find_map(|(differs, text)| differs.then_some(text))
    }
}

/// Takes over the data and the ACL only if a client has set them, and never lowers a counter.
fn merge_roots(source: &Node, destination: &Node, plan: &mut Plan) {
    let (mut root, before) = (destination.clone(), destination.stat);
    let takes_data = source.stat.version > 0 && source.data != root.data;
    let takes_acl = source.stat.aversion > 0 && source.acl != root.acl;
    if (takes_data && before.version > 0) || (takes_acl && before.aversion > 0) {
        plan.conflicts
            .insert("/".to_owned(), "/ has different data or a different ACL".to_owned());
    }
    if takes_data {
        root.data.clone_from(&source.data);
    }
    if takes_acl {
        root.acl.clone_from(&source.acl);
    }
    root.stat.version = source
        .stat
        .version
        .max(before.version.saturating_add(takes_data.into()));
    root.stat.aversion = source
        .stat
        .aversion
        .max(before.aversion.saturating_add(takes_acl.into()));
    if source.stat.sequence() > before.sequence() {
        root.stat.set_sequence(source.stat.sequence());
    }
    plan.root = (root != *destination).then_some(root);
}

#[cfg(test)]
mod tests {
    use zookeeper_protocol::client::Acl;

    use super::*;

    fn tree(paths: &str) -> Tree {
        let mut tree = Tree::default();
        for path in paths.split(' ').map(str::to_owned) {
            tree.insert(Node {
                path,
                ..Node::default()
            });
        }
        tree
    }

    fn scope(path: &str) -> Scope {
        Scope {
            path: path.into(),
            leader_directory: "/prod/mesos".into(),
            keeps_times: true,
        }
    }

    #[test]
    fn only_subtrees_that_differ_are_replaced_and_never_the_leaders_directory() {
        let source = tree("/ /a /a/x /a-b /new /prod /prod/mesos /prod/mesos/log");
        let destination = tree("/ /a /a/y /a-b /other /prod /prod/other /prod/mesos");
        let plan = scope("/").plan(&source, &destination);
        assert_eq!(plan.remove, ["/a/y", "/a"]);
        let created = Vec::from_iter(plan.create.iter().map(|node| &node.path));
        assert_eq!(created, ["/a", "/a/x", "/new", "/prod/mesos/log"]);
        assert!(scope("/a/x").plan(&tree("/ /a /a/x"), &destination).remove.is_empty());
    }

    #[test]
    fn verification_notices_each_kind_of_difference() {
        let changes: [fn(&mut Node); 6] = [
            |node| node.data = Some(Vec::new()),
            |node| node.acl = Acl::open(),
            |node| node.stat.version = 1,
            |node| node.stat.aversion = 1,
            |node| node.stat.set_sequence(1),
            |node| node.stat.mtime = 1,
        ];
        for change in changes {
            let (source, mut copy) = (tree("/ /a /a/b"), tree("/ /a /a/b"));
            assert_eq!(scope("/").plan(&source, &copy).difference(), None);
            change(copy.nodes.get_mut("/a/b").unwrap());
            assert!(
                scope("/")
                    .plan(&source, &copy)
                    .difference()
                    .unwrap()
                    .starts_with("/a/b has")
            );
        }
    }

    #[test]
    fn a_default_root_does_not_open_a_protected_one() {
        let (open, mut protected) = (tree("/"), tree("/"));
        let root = protected.nodes.get_mut("/").unwrap();
        (root.acl, root.stat.aversion) = (Acl::creator(), 1);
        assert_eq!(scope("/").plan(&open, &protected).root, None);
        assert_eq!(scope("/").plan(&protected, &open).root.unwrap().acl, Acl::creator());
    }
}
