//! What the actor, the HTTP edge and the background tasks of one master share.

use std::sync::Arc;

use arc_swap::{ArcSwap, ArcSwapOption};
use libprocess::{Links, Upid};
use master_core::machine::{Command, CommandKind};
use master_core::registry::LeaderRecord;
use replicated_log::ReplicatedLog;
use seams::Seams;
use tokio::sync::{mpsc, watch};

use super::leader::LeaderView;
use super::mailbox::Mailbox;
use crate::config::MasterConfig;
use crate::config::logging_level::LoggingLevel;
use crate::http::operator::event_streams::EventStreams;
use crate::leadership::Completion;
use crate::metrics::Metrics;
use crate::replication::event_log::EventLog;
use crate::replication::state_machine::{ProposalId, Published, ReplicatedRegistry, encode};
use crate::security::authentication::{Authentication, Realm};
use crate::security::exposure::WeakPeers;

/// What every part of one master shares.
pub(crate) struct Context {
    pub(crate) config: MasterConfig,
    /// In force; `config` has those of the start.
    pub(crate) acls: ArcSwapOption<authorization::Acls>,
    pub(crate) whitelist: Arc<crate::config::whitelist::Whitelist>,
    /// While this master leads: the frameworks that want offers and cannot get any, and why.
    pub(crate) starved_frameworks: ArcSwap<crate::leadership::offers::starvation::Causes>,
    pub(crate) seams: Seams,
    pub(crate) links: Links,
    pub(crate) log: ReplicatedLog<ReplicatedRegistry>,
    /// Whom this master knows.
    pub(crate) authentication: Arc<Authentication>,
    /// `master@ip:port`, what everybody may call this master; see `leadership/peers/names.rs`.
    pub(crate) pid: Upid,
    pub(crate) hostname: String,
    /// What validation has to know of the flags.
    pub(crate) validation: master_core::validate::Config,
    pub(crate) published: Arc<ArcSwap<Published>>,
    /// Recent operator events, in log order.
    pub(crate) event_log: Arc<EventLog>,
    /// The open streams of operator events.
    pub(crate) event_streams: Arc<EventStreams>,
    pub(crate) metrics: Arc<Metrics>,
    /// Failed proposals and confirmed reads; bounded by the proposals in flight.
    pub(crate) completions: mpsc::UnboundedSender<Completion>,
    pub(crate) mailbox: Mailbox,
    pub(crate) overload: crate::overload::Overload,
    /// The memory of decoded requests.
    pub(crate) decoding: proto::limits::Budget,
    /// Who leads, for the HTTP edge.
    pub(crate) leader: watch::Sender<LeaderView>,
    /// The newest leader that could be named to anybody; stays while the next one is elected.
    pub(crate) last_leader: watch::Sender<Option<LeaderRecord>>,
    /// Ends the long polls, which would delay the exit.
    pub(crate) stopping: tokio_util::sync::CancellationToken,
    /// Counts of the detection port, if it is open.
    pub(crate) detection: Option<Arc<zookeeper_server::Statistics>>,
    /// With `--zk_store`.
    pub(crate) store: Option<zookeeper_server::Store>,
    /// With `--follower_mode=relay`.
    pub(crate) relay: Option<Arc<crate::relay::Relay>>,
    pub(crate) logging_level: Arc<LoggingLevel>,
    pub(crate) health: crate::health::Monitor,
    pub(crate) service: crate::health::service::Service,
    /// Empty unless this replica leads.
    pub(crate) weak_peers: ArcSwap<WeakPeers>,
    pub(crate) migration_usage: crate::security::migration::usage::Usage,
    pub(crate) rejected_subscriptions: crate::health::rejected_subscriptions::RejectedSubscriptions,
    /// While this master leads: the connected agents that cannot start tasks, and why.
    pub(crate) impaired_agents: ArcSwap<crate::leadership::agents::impaired::Reasons>,
    /// While this master leads: why removals are suspended.
    pub(crate) outage_warning: ArcSwapOption<&'static str>,
    pub(crate) backups: Option<Arc<crate::backup::schedule::Backups>>,
    /// Describes the `--initial_state` of this start, or of an earlier one with the same log.
    pub(crate) expected_state: Option<String>,
    /// When this process started, in microseconds of the wall clock.
    pub(crate) started_at: u64,
}

impl Context {
    /// The log entry of a command for which no leadership waits.
    pub(crate) fn log_entry(&self, kind: impl Into<CommandKind>) -> bytes::Bytes {
        let now = master_core::Timestamp(self.seams.clock.now_micros());
        encode(ProposalId::NOBODY, &Command::new(now, kind))
    }

    /// False also while the log is being replayed.
    pub(crate) fn had_a_leader(&self) -> bool {
        self.published.load().registry.cluster().leader.is_some()
    }

    pub(crate) fn wall_seconds(&self) -> f64 {
        // Exact below 2^53 microseconds, the year 2255.
        self.seams.clock.now_micros() as f64 / 1e6
    }

    /// For `/flags`.
    pub(crate) fn flags(&self) -> std::collections::BTreeMap<&'static str, String> {
        let mut flags = self.config.flags();
        flags.extend(self.acls.load().as_ref().map(|acls| ("acls", acls.to_string())));
        flags
    }

    /// `--authenticate_agents`, unless a migration waives it.
    pub(crate) fn authenticates_agents(&self) -> bool {
        self.config.authenticate_agents && !self.authentication.migration.waives("authenticate_agents")
    }

    /// The same for `--authenticate_frameworks`.
    pub(crate) fn authenticates_drivers(&self) -> bool {
        self.config.authenticate_frameworks && !self.authentication.migration.waives("authenticate_frameworks")
    }

    /// The same for `--authenticate_http_frameworks`.
    pub(crate) fn authenticates_http_frameworks(&self) -> bool {
        self.config.authenticate_http_frameworks && !self.authentication.migration.waives(Realm::Scheduler.flag())
    }

    /// `is_issued`: the principal has proved the password of an identity.
    pub(crate) fn rights(&self, principal: Option<&str>, is_issued: bool) -> authorization::Rights {
        self.rights_with(principal, is_issued, |acls| self.authentication.migration.relax(acls))
    }

    /// Without what only a migration allows.
    pub(crate) fn strict_rights(&self, principal: Option<&str>, is_issued: bool) -> authorization::Rights {
        self.rights_with(principal, is_issued, |_| None)
    }

    fn rights_with(
        &self,
        principal: Option<&str>,
        is_issued: bool,
        relax: impl FnOnce(&Arc<authorization::Acls>) -> Option<Arc<authorization::Acls>>,
    ) -> authorization::Rights {
        let (file, authentication) = (self.acls.load(), &self.authentication);
        let own = principal.and_then(|it| {
            authentication
                .identities
                .acls(file.as_ref(), it, is_issued, || authentication.is_in_file(it))
        });
        let own = own.or_else(|| relax(file.as_ref()?));
        authorization::Rights::new(own.as_ref().or(file.as_ref()), principal)
    }
}

impl std::fmt::Debug for Context {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("Context")
            .field("node_id", &self.config.node_id)
            .finish_non_exhaustive()
    }
}
