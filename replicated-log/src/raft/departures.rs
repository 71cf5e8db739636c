//! Tests of openraft itself: the behavior that `docs/internals/openraft.md` relies on. Those that need a subject's private items
//! are beside that subject.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::metrics::RaftMetrics;
use openraft::raft::{AppendEntriesRequest, AppendError, VoteRequest};
use openraft::{ChangeMembers, EntryPayload};

use super::Raft;
use crate::MemoryStore;
use crate::fixture::{self, Acknowledges, Obliging, settle};
use crate::liveness::voting::vote_despite_lease;
use crate::types::removed::{self, REMOVED};
use crate::types::type_config::{Entry, Node, TypeConfig, log_id, vote};

fn metrics(raft: &Raft) -> RaftMetrics<TypeConfig> {
    raft.metrics().borrow_watched().clone()
}

/// Whether a candidate whose log ends with this entry of term 1 gets the vote.
async fn grants(raft: &Raft, term: u64, candidate: u64, last: u64) -> bool {
    let request = VoteRequest::new(vote(term, candidate, false), Some(log_id(1, last)));
    vote_despite_lease(raft, None, request).await.unwrap().vote_granted
}

/// A request of member 3 as the leader of term 2.
fn from_successor(entries: Vec<Entry>) -> AppendEntriesRequest<TypeConfig> {
    AppendEntriesRequest {
        vote: vote(2, 3, true),
        ..fixture::append(entries, Some(log_id(1, 4)))
    }
}

async fn after_power_loss(raft: Raft, disk: &MemoryStore) -> Raft {
    disk.crash(1);
    raft.shutdown().await.unwrap();
    let (raft, _) = fixture::replica_on(disk, &Default::default(), Obliging::default()).await;
    settle().await;
    raft
}

/// Member 2 wins term 2, whose first entry is 5.
async fn leader(peers: &Obliging, acknowledges: Acknowledges) -> Raft {
    peers.acknowledges.send_replace(acknowledges);
    let raft = fixture::follower(&MemoryStore::new(), peers.clone()).await;
    raft.trigger().elect(false).await.unwrap();
    settle().await;
    raft
}

#[tokio::test(start_paused = true)]
async fn a_nominee_campaigns_in_the_next_term_despite_its_lease_and_a_leader_does_not() {
    let raft = leader(&Obliging::default(), Acknowledges::All).await;
    assert_eq!(metrics(&raft).vote, vote(2, 2, true));
    raft.trigger().elect(false).await.unwrap();
    settle().await;
    assert_eq!(metrics(&raft).vote, vote(2, 2, true));
}

#[tokio::test(start_paused = true)]
async fn a_vote_cast_ahead_excludes_rivals_and_the_real_request_is_still_judged_by_its_log() {
    let raft = fixture::follower(&MemoryStore::new(), Obliging::default()).await;
    assert!(grants(&raft, 2, 3, 4).await);
    assert!(!grants(&raft, 2, 1, 9).await);
    assert!(!grants(&raft, 2, 3, 3).await);
    assert!(grants(&raft, 2, 3, 4).await);
}

#[tokio::test(start_paused = true)]
async fn a_vote_is_granted_only_after_it_is_stored() {
    let disk = MemoryStore::new();
    let raft = fixture::follower(&disk, Obliging::default()).await;
    disk.set_stalled(true);
    {
        let mut granted = std::pin::pin!(grants(&raft, 2, 3, 4));
        assert!(
            tokio::time::timeout(Duration::from_secs(60), &mut granted)
                .await
                .is_err()
        );
        disk.set_stalled(false);
        assert!(granted.await);
    }
    let raft = after_power_loss(raft, &disk).await;
    assert_eq!(metrics(&raft).vote, vote(2, 3, false));
}

#[tokio::test(start_paused = true)]
async fn acknowledged_entries_of_earlier_terms_commit_nothing() {
    let peers = Obliging::default();
    let raft = leader(&peers, Acknowledges::UpTo(log_id(1, 4))).await;
    let committed = || raft.with_raft_state(|state| state.local_committed().copied());
    assert_eq!(metrics(&raft).replication.unwrap()[&3], Some(log_id(1, 4)));
    assert_eq!(committed().await.unwrap(), None);
    peers.acknowledges.send_replace(Acknowledges::All);
    settle().await;
    assert_eq!(committed().await.unwrap(), Some(log_id(2, 5)));
}

#[tokio::test(start_paused = true)]
async fn a_vote_that_has_lost_its_committed_flag_still_binds_and_the_flag_precedes_the_first_entry() {
    let disk = MemoryStore::new();
    let raft = fixture::follower(&disk, Obliging::default()).await;
    assert!(grants(&raft, 2, 3, 4).await);
    raft.append_entries(from_successor(Vec::new())).await.unwrap().unwrap();
    let raft = after_power_loss(raft, &disk).await;
    assert_eq!(metrics(&raft).vote, vote(2, 3, false));

    assert!(!grants(&raft, 2, 1, 9).await);
    let deposed = raft
        .append_entries(fixture::append(Vec::new(), Some(log_id(1, 4))))
        .await;
    assert!(matches!(deposed.unwrap(), Err(AppendError::HigherVote(_))));
    let first = Entry {
        log_id: log_id(2, 5),
        payload: EntryPayload::Blank,
    };
    raft.append_entries(from_successor(vec![first])).await.unwrap().unwrap();
    let raft = after_power_loss(raft, &disk).await;
    assert_eq!(
        (metrics(&raft).vote, metrics(&raft).last_log_index),
        (vote(2, 3, true), Some(5))
    );
}

#[tokio::test(start_paused = true)]
async fn the_placeholder_learner_holds_back_no_commit_or_purge_and_a_new_address_changes_no_voter() {
    let raft = leader(&Obliging::default(), Acknowledges::All).await;
    let placeholder = removed::remember(metrics(&raft).membership_config.membership(), 7);
    let moved = ChangeMembers::SetNodes(BTreeMap::from([(3, Node::new("moved"))]));
    for change in [placeholder, moved] {
        raft.change_membership(change, true).await.unwrap();
    }
    raft.trigger().snapshot().await.unwrap();
    let wait = raft.wait(Some(Duration::from_secs(30)));
    wait.snapshot(log_id(2, 7), "each change is one entry").await.unwrap();
    raft.trigger().purge_log(7).await.unwrap();
    let metrics = wait.purged(Some(log_id(2, 7)), "the log is purged").await.unwrap();
    let membership = metrics.membership_config.membership();
    assert!(membership.voter_ids().eq([1, 2, 3]) && membership.non_write_voter_ids().eq([REMOVED]));
    assert_eq!(removed::removed_ids(membership), [7].into());
}

fn sources(directory: &Path) -> String {
    let paths = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let read = |path: std::path::PathBuf| match path.is_dir() {
        true => sources(&path),
        false => String::from_utf8_lossy(&std::fs::read(path).unwrap()).into_owned(),
    };
    paths.map(read).collect()
}

#[test]
fn the_page_of_departures_is_about_the_pinned_version_and_its_tests_exist() {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    let [page, manifest] =
        ["../docs/internals/openraft.md", "../Cargo.toml"].map(|it| std::fs::read_to_string(package.join(it)).unwrap());
    let pin = manifest.split_once("openraft = { version = \"=").unwrap().1;
    let version = pin.split('"').next().unwrap();
    assert!(
        page.contains(&format!("openraft {version}.")),
        "check each departure against the documentation of openraft {version}, then name that version on the page"
    );
    let code = sources(&package.join("src")) + &sources(&package.join("tests"));
    let tests = page
        .lines()
        .filter_map(|line| line.strip_prefix("* Test: `")?.split('`').next());
    let tests = Vec::from_iter(tests);
    assert!(!tests.is_empty());
    for test in tests {
        assert!(code.contains(&format!("fn {test}(")), "there is no test {test}");
    }
}
