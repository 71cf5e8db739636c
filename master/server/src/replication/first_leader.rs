//! Decides whether the first leader of a cluster may begin with its own `--initial_state`, or without one.
//!
//! The bootstrap requires the same file on all members, but a master can be restarted with other flags before the import.

use std::collections::BTreeMap;

use replicated_log::ProposeError;

use super::agreement;
use crate::actor::Context;

#[derive(Debug, PartialEq)]
enum Conflict {
    /// This master has no file, and that voter has one. It would begin an empty cluster.
    Missing(u64),
    /// These voters have another file. Nothing shows which one is meant, and the wrong one would lose the restore.
    Different(BTreeMap<u64, String>),
}

fn conflict(own: Option<&str>, mut others: BTreeMap<u64, String>) -> Option<Conflict> {
    others.retain(|_, theirs| Some(theirs.as_str()) != own);
    let first = *others.keys().next()?;
    Some(match own {
        None => Conflict::Missing(first),
        Some(_) => Conflict::Different(others),
    })
}

/// Returns the voters whose initial state differs from this master's; it has to wait until there are none. If it has no
/// file and they do, it transfers the leadership and fails.
pub(super) async fn dissenting_voters(context: &Context) -> Result<BTreeMap<u64, String>, ProposeError> {
    let own = context.config.initial_state.as_ref().map(ToString::to_string);
    let Some(conflict) = conflict(own.as_deref(), agreement::initial_states(context)) else {
        return Ok(BTreeMap::new());
    };
    // The cluster may only look new until its log is replayed.
    let unavailable = |reason| ProposeError::Unavailable { reason };
    let barrier = context.log.read_barrier().await;
    barrier.map_err(|error| unavailable(error.to_string()))?;
    match conflict {
        _ if context.had_a_leader() => Ok(BTreeMap::new()),
        Conflict::Different(voters) => Ok(voters),
        Conflict::Missing(voter) => {
            tracing::warn!(
                voter,
                "this master lacks the --initial_state of the new cluster; transferring leadership"
            );
            let transfer = context.log.transfer_leadership(Some(voter)).await;
            transfer.map_err(|error| unavailable(error.to_string()))?;
            Err(ProposeError::NotLeader { leader: Some(voter) })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(voters: &[(u64, &str)]) -> BTreeMap<u64, String> {
        voters.iter().map(|(id, file)| (*id, (*file).to_owned())).collect()
    }

    #[test]
    fn a_master_begins_only_if_no_voter_has_another_file() {
        assert_eq!(conflict(None, files(&[])), None);
        assert_eq!(conflict(Some("a"), files(&[(1, "a"), (3, "a")])), None);
        assert_eq!(conflict(None, files(&[(2, "a")])), Some(Conflict::Missing(2)));
        // A majority of outdated flags is no better than one.
        assert_eq!(
            conflict(Some("a"), files(&[(1, "a"), (2, "a"), (3, "b")])),
            Some(Conflict::Different(files(&[(3, "b")])))
        );
    }
}
