//! The flags of the replicated log.

use crate::duration::MesosDuration;
use crate::flags::Declaration;

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Raft")]
pub(super) struct RaftFlags {
    /// Shortest interval at which followers probe the leader, which is probed less often while it responds in time; must
    /// be less than --raft_election_min
    #[arg(long, setting = "DURATION", default_value = "15ms")]
    pub(super) raft_heartbeat: MesosDuration,

    /// Extra time that a follower waits after --raft_election_max before it requests an election; must be less than
    /// that value
    #[arg(long, setting = "DURATION", default_value = "50ms")]
    pub(super) raft_election_min: MesosDuration,

    /// Minimum time without contact before a leader can be replaced; measured round-trip times and jitter are added
    #[arg(long, setting = "DURATION", default_value = "100ms")]
    pub(super) raft_election_max: MesosDuration,

    /// Number of applied log entries between snapshots
    #[arg(long, setting = "ENTRIES", default_value_t = 50_000)]
    pub(super) snapshot_every: u64,

    /// Number of log entries retained from before a snapshot, so that lagging followers can catch up from the log
    #[arg(long, setting = "ENTRIES", default_value_t = 10_000)]
    pub(super) entries_kept: u64,

    /// How long a request waits for a leader before it gets a 503; also how long zk:// sessions survive without a
    /// quorum
    #[arg(long, setting = "DURATION", default_value = "5secs")]
    pub(super) follower_wait: MesosDuration,

    /// Timeout for committing a call to the replicated log; the outcome of a call that times out is unknown
    #[arg(long, setting = "DURATION", default_value = "10secs")]
    pub(super) propose_timeout: MesosDuration,

    /// With --join: stay a learner until a voter has been dead for --replace_voter_after, and then replace it
    #[arg(long, switch = false)]
    pub(super) spare: bool,

    /// Time after which the leader replaces a dead voter by a spare, if there is one
    #[arg(long, setting = "DURATION", default_value = "10mins")]
    pub(super) replace_voter_after: MesosDuration,

    /// Keep the cluster version after an upgrade, so that a rollback stays possible; one member with this flag is enough
    #[arg(long, switch = false)]
    pub(super) hold_cluster_version: bool,
}
