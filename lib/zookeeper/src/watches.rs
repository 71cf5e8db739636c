//! The watches of one session, and the events that a change of the tree gives them.
//!
//! A one-shot watch fires at the next change and is gone. Events of one change are told once, whatever number of watches ask for them.

use crate::codec::{Event, EventKind, PersistentMode};
use crate::tree::Tree;

/// What a watch waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WatchKind {
    /// The node is there; a change of its data, or its end.
    Data,
    /// The node is not there; its creation.
    Creation,
    /// A change of the list of its children, or its end.
    Children,
    /// Every change; stays.
    Persistent(PersistentMode),
}

#[derive(Debug)]
struct Watch {
    kind: WatchKind,
    path: Box<str>,
}

/// A session has reached its number of watches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TooManyWatches;

/// The watches of one session; costs one allocation per watch, and none without.
#[derive(Debug, Default)]
pub(crate) struct Watches(Vec<Watch>);

impl Watches {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// Adds a watch; the same one again is the same one.
    pub(crate) fn add(&mut self, kind: WatchKind, path: &str, count_max: usize) -> Result<(), TooManyWatches> {
        if self.0.iter().any(|watch| watch.kind == kind && &*watch.path == path) {
            return Ok(());
        }
        if self.0.len() >= count_max {
            return Err(TooManyWatches);
        }
        // Most sessions have one watch for ever.
        self.0.reserve_exact(1);
        self.0.push(Watch {
            kind,
            path: path.into(),
        });
        Ok(())
    }

    /// The events of the change from `old` to `new`, and the end of the one-shot watches that they answer.
    pub(crate) fn fire(&mut self, old: &Tree, new: &Tree) -> Vec<Event> {
        let mut events: Vec<Event> = Vec::new();
        if old.zxid() == new.zxid() {
            return events;
        }
        self.0.retain(|watch| {
            let mut tell = |kind: EventKind, path: &str| {
                if !events.iter().any(|event| event.kind == kind && event.path == path) {
                    events.push(Event {
                        kind,
                        path: path.to_owned(),
                    });
                }
            };
            let path = &*watch.path;
            let change = match (old.contains(path), new.contains(path)) {
                (true, false) => Some(EventKind::Deleted),
                (false, true) => Some(EventKind::Created),
                (true, true) if path == new.directory() => Some(EventKind::ChildrenChanged),
                _ => None,
            };
            let is_answered = match (watch.kind, change) {
                (WatchKind::Persistent(PersistentMode::Recursive), _) => {
                    for (kind, changed) in [
                        (EventKind::Deleted, old.leader_path()),
                        (EventKind::Created, new.leader_path()),
                    ] {
                        if is_at_or_below(changed, path) {
                            tell(kind, changed);
                        }
                    }
                    return true;
                }
                (_, None) => false,
                (WatchKind::Persistent(PersistentMode::Node), Some(_)) => true,
                (WatchKind::Data, Some(change)) => change == EventKind::Deleted,
                (WatchKind::Creation, Some(change)) => change == EventKind::Created,
                (WatchKind::Children, Some(change)) => {
                    matches!(change, EventKind::ChildrenChanged | EventKind::Deleted)
                }
            };
            if let (true, Some(change)) = (is_answered, change) {
                tell(change, path);
            }
            !is_answered || matches!(watch.kind, WatchKind::Persistent(_))
        });
        events
    }
}

pub(crate) fn is_at_or_below(path: &str, above: &str) -> bool {
    above == "/"
        || path
            .strip_prefix(above)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tree::tree;

    const DIRECTORY: &str = "/prod/mesos";
    const OLD: &str = "/prod/mesos/json.info_0000000101";
    const NEW: &str = "/prod/mesos/json.info_0000000202";

    fn fired(watches: &mut Watches) -> Vec<(EventKind, String)> {
        let events = watches.fire(&tree(1, 1), &tree(2, 2));
        events.into_iter().map(|event| (event.kind, event.path)).collect()
    }

    #[test]
    fn each_kind_of_watch_is_told_of_what_it_waits_for() {
        let node = WatchKind::Persistent(PersistentMode::Node);
        let recursive = WatchKind::Persistent(PersistentMode::Recursive);
        for (kind, path, expected) in [
            (
                WatchKind::Children,
                DIRECTORY,
                vec![(EventKind::ChildrenChanged, DIRECTORY)],
            ),
            (WatchKind::Children, OLD, vec![(EventKind::Deleted, OLD)]),
            (WatchKind::Children, "/prod", vec![]),
            (WatchKind::Data, OLD, vec![(EventKind::Deleted, OLD)]),
            // Never an event that aborts agents on the directory.
            (WatchKind::Data, DIRECTORY, vec![]),
            (WatchKind::Creation, NEW, vec![(EventKind::Created, NEW)]),
            (WatchKind::Creation, "/zookeeper/config", vec![]),
            (node, DIRECTORY, vec![(EventKind::ChildrenChanged, DIRECTORY)]),
            (node, NEW, vec![(EventKind::Created, NEW)]),
            (
                recursive,
                "/prod",
                vec![(EventKind::Deleted, OLD), (EventKind::Created, NEW)],
            ),
            (recursive, OLD, vec![(EventKind::Deleted, OLD)]),
            (recursive, "/pro", vec![]),
        ] {
            let mut watches = Watches::default();
            watches.add(kind, path, 1).unwrap();
            let expected: Vec<_> = expected
                .into_iter()
                .map(|(kind, path)| (kind, path.to_owned()))
                .collect();
            assert_eq!(fired(&mut watches), expected, "{kind:?} {path}");
            let stays = expected.is_empty() || matches!(kind, WatchKind::Persistent(_));
            assert_eq!(watches.len(), usize::from(stays), "{kind:?} {path}");
        }
    }

    #[test]
    fn a_change_is_told_once_whatever_asks_for_it() {
        let mut watches = Watches::default();
        for kind in [WatchKind::Data, WatchKind::Children, WatchKind::Data] {
            watches.add(kind, OLD, 2).unwrap();
        }
        assert_eq!(watches.add(WatchKind::Data, NEW, 2), Err(TooManyWatches));
        assert_eq!(fired(&mut watches), [(EventKind::Deleted, OLD.to_owned())]);
        assert_eq!(watches.len(), 0);
    }

    #[test]
    fn the_same_state_again_is_no_change() {
        let mut watches = Watches::default();
        watches.add(WatchKind::Children, DIRECTORY, 1).unwrap();
        assert!(watches.fire(&tree(1, 1), &tree(1, 1)).is_empty());
        assert_eq!(watches.len(), 1);
    }
}
