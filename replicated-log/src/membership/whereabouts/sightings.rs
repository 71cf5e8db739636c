//! What the answers at several addresses say about one member.

use crate::NodeId;
use crate::transport::proto::IdentifyReply;

/// Who answered at an address. All belong to this cluster.
#[derive(Clone, Debug)]
pub(super) struct Sighting {
    pub(super) address: String,
    pub(super) reply: IdentifyReply,
}

/// Where a member is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Finding {
    /// It answers nowhere.
    Missing,
    /// It is there, and wants to be known there.
    Moved(String),
    /// It is there; where it wants to be known it does not answer, or it is known there.
    Reached(String),
    /// It must not be taken up at another address; why.
    Obstacle(String),
}

impl Finding {
    /// Of the member that the membership has at `listed`. `confirmed` is the index up to which it had the log.
    pub(super) fn of(member: NodeId, listed: &str, sightings: &[Sighting], confirmed: Option<u64>) -> Finding {
        let own = || sightings.iter().filter(|sighting| sighting.reply.node_id == member);
        let at_home = own().find(|sighting| sighting.address == listed);
        let Some(first) = at_home.or_else(|| own().next()) else {
            return Finding::Missing;
        };
        if let Some(other) = own().find(|other| other.reply.run != first.reply.run) {
            return Finding::Obstacle(format!(
                "two processes respond as node {member}, at {} and at {}: one of them has a copy of the other's \
                 directory, stop it",
                first.address, other.address
            ));
        }
        let last = first.reply.last_log_id.map(|last| last.index);
        if at_home.is_none()
            && let Some(confirmed) = confirmed.filter(|confirmed| last < Some(*confirmed))
        {
            return Finding::Obstacle(format!(
                "the log of node {member} at {} ends before entry {confirmed}, which it had acknowledged: its \
                 directory is an old copy. Remove the member and add it again under a new id",
                first.address
            ));
        }
        match &first.reply.address {
            Some(wanted) if wanted == listed => Finding::Reached(first.address.clone()),
            Some(wanted) if own().any(|sighting| sighting.address == *wanted) => Finding::Moved(wanted.clone()),
            Some(wanted) if at_home.is_some() => {
                Finding::Obstacle(format!("node {member} does not respond at {wanted}"))
            }
            Some(_) => Finding::Reached(first.address.clone()),
            // A release that does not say where it wants to be known.
            None if at_home.is_some() => Finding::Reached(listed.to_owned()),
            None => Finding::Moved(first.address.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::proto::LogId;

    fn sighting(address: &str, node_id: NodeId, run: u64, wanted: Option<&str>, last: u64) -> Sighting {
        Sighting {
            address: address.to_owned(),
            reply: IdentifyReply {
                node_id,
                run: Some(run),
                address: wanted.map(str::to_owned),
                last_log_id: Some(LogId { term: 1, index: last }),
                ..IdentifyReply::default()
            },
        }
    }

    fn find(sightings: &[Sighting]) -> Finding {
        Finding::of(2, "old:1", sightings, Some(10))
    }

    #[test]
    fn a_member_is_found_where_it_answers_and_known_where_it_wants_to_be() {
        let moved = |to: &str| Finding::Moved(to.to_owned());
        let reached = |at: &str| Finding::Reached(at.to_owned());
        let new = sighting("new:1", 2, 7, Some("new:1"), 10);
        assert_eq!(find(&[]), Finding::Missing);
        assert_eq!(find(&[sighting("new:1", 3, 7, Some("new:1"), 10)]), Finding::Missing);
        assert_eq!(find(std::slice::from_ref(&new)), moved("new:1"));
        // Its former address is another member's now.
        assert_eq!(
            find(&[sighting("old:1", 3, 8, Some("old:1"), 10), new.clone()]),
            moved("new:1")
        );
        // It has a second name, and wants to be known by that.
        assert_eq!(find(&[sighting("old:1", 2, 7, Some("new:1"), 10), new]), moved("new:1"));
        assert_eq!(find(&[sighting("old:1", 2, 7, Some("old:1"), 10)]), reached("old:1"));
        // It names an address at which nobody finds it.
        assert_eq!(find(&[sighting("new:1", 2, 7, Some("wrong:1"), 10)]), reached("new:1"));
    }

    #[test]
    fn a_copy_of_a_members_directory_does_not_take_its_place() {
        for (sightings, expected) in [
            (
                vec![
                    sighting("old:1", 2, 7, Some("old:1"), 10),
                    sighting("new:1", 2, 8, Some("new:1"), 10),
                ],
                "two processes respond as node 2, at old:1 and at new:1",
            ),
            (
                vec![sighting("new:1", 2, 8, Some("new:1"), 9)],
                "the log of node 2 at new:1 ends before entry 10",
            ),
            (
                vec![sighting("old:1", 2, 7, Some("wrong:1"), 10)],
                "node 2 does not respond at wrong:1",
            ),
        ] {
            match find(&sightings) {
                Finding::Obstacle(text) => assert!(text.starts_with(expected), "{text}"),
                other => panic!("{other:?}"),
            }
        }
    }
}
