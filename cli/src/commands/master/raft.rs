//! The flags of the replicated log.

use clap::builder::BoolishValueParser;

use crate::duration::MesosDuration;

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Raft")]
pub(super) struct RaftFlags {
    /// Interval at which followers probe the leader; must be less than --raft_election_min
    #[arg(
        long = "raft_heartbeat",
        env = "MESOS_RAFT_HEARTBEAT",
        value_name = "DURATION",
        default_value = "15ms"
    )]
    pub(super) raft_heartbeat: MesosDuration,

    /// Extra time that a follower waits after --raft_election_max before it requests an election; must be less than
    /// that value
    #[arg(
        long = "raft_election_min",
        env = "MESOS_RAFT_ELECTION_MIN",
        value_name = "DURATION",
        default_value = "50ms"
    )]
    pub(super) raft_election_min: MesosDuration,

    /// Minimum time without contact before a leader can be replaced; measured round-trip times and jitter are added
    #[arg(
        long = "raft_election_max",
        env = "MESOS_RAFT_ELECTION_MAX",
        value_name = "DURATION",
        default_value = "100ms"
    )]
    pub(super) raft_election_max: MesosDuration,

    /// Number of applied log entries between snapshots
    #[arg(
        long = "snapshot_every",
        env = "MESOS_SNAPSHOT_EVERY",
        value_name = "ENTRIES",
        default_value_t = 50_000
    )]
    pub(super) snapshot_every: u64,

    /// Number of log entries retained from before a snapshot, so that lagging followers can catch up from the log
    #[arg(
        long = "entries_kept",
        env = "MESOS_ENTRIES_KEPT",
        value_name = "ENTRIES",
        default_value_t = 10_000
    )]
    pub(super) entries_kept: u64,

    /// How long a request waits for a leader before it gets a 503; also how long zk:// sessions survive without a
    /// quorum
    #[arg(
        long = "follower_wait",
        env = "MESOS_FOLLOWER_WAIT",
        value_name = "DURATION",
        default_value = "5secs"
    )]
    pub(super) follower_wait: MesosDuration,

    /// Timeout for committing a call to the replicated log; the outcome of a call that times out is unknown
    #[arg(
        long = "propose_timeout",
        env = "MESOS_PROPOSE_TIMEOUT",
        value_name = "DURATION",
        default_value = "10secs"
    )]
    pub(super) propose_timeout: MesosDuration,

    /// With --join: stay a learner until a voter has been dead for --replace_voter_after, and then replace it
    #[arg(long = "spare", env = "MESOS_SPARE",
          value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true",
          default_value = "false", value_parser = BoolishValueParser::new(), action = clap::ArgAction::Set)]
    pub(super) spare: bool,

    /// Time after which the leader replaces a dead voter by a spare, if there is one
    #[arg(
        long = "replace_voter_after",
        env = "MESOS_REPLACE_VOTER_AFTER",
        value_name = "DURATION",
        default_value = "10mins"
    )]
    pub(super) replace_voter_after: MesosDuration,

    /// Keep the cluster version after an upgrade, so that a rollback stays possible; one member with this flag is enough
    #[arg(long = "hold_cluster_version", env = "MESOS_HOLD_CLUSTER_VERSION",
          value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true",
          default_value = "false", value_parser = BoolishValueParser::new(), action = clap::ArgAction::Set)]
    pub(super) hold_cluster_version: bool,
}
