//! The kinds of findings. Each has a *topic*: the entry of the troubleshooting page that explains it.

use replicated_log::Matter;
use strum::{EnumProperty, EnumString, IntoStaticStr, VariantArray};

/// What is wrong. Metrics and JSON have its name and its topic, so neither may change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, EnumProperty, EnumString, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "snake_case")]
#[expect(missing_docs, reason = "the runbook explains them")]
pub enum FindingKind {
    /// No majority without the leader could elect another.
    #[strum(props(topic = "no-failover-is-possible"))]
    NoFailover,
    /// The last voter adds no tolerance.
    #[strum(props(topic = "the-number-of-voters-is-even"))]
    EvenVoters,
    /// A member does not respond, or its log has failed.
    #[strum(props(topic = "a-master-is-down"))]
    Down,
    /// A member's disk is full.
    #[strum(props(topic = "a-disk-is-full"))]
    DiskFull,
    /// A member's sync does not return.
    #[strum(props(topic = "a-disk-is-slow-or-a-master-lags"))]
    DiskHangs,
    /// A member does not hear from the leader.
    #[strum(props(topic = "masters-cannot-reach-each-other"))]
    NoLeaderContact,
    /// A member is far behind.
    #[strum(props(topic = "a-disk-is-slow-or-a-master-lags"))]
    Lag,
    /// A voter cannot reach other voters that are up.
    #[strum(props(topic = "masters-cannot-reach-each-other"))]
    Unreachable,
    /// Peers reject a member's certificate.
    #[strum(props(topic = "a-certificate-is-rejected"))]
    CertificateDefect,
    /// A certificate still works, but needs attention.
    #[strum(props(topic = "a-certificate-needs-renewal"))]
    CertificateWarning,
    /// A voter's event loop makes no progress.
    #[strum(props(topic = "a-master-is-unfit-to-lead"))]
    Stuck,
    /// The other voters cannot connect to a voter's HTTP or ZooKeeper port.
    #[strum(props(topic = "a-master-is-unfit-to-lead"))]
    PortUnreachable,
    /// A voter misses most agents while another does not, or the leader misses all.
    #[strum(props(topic = "a-master-is-unfit-to-lead"))]
    AgentsUnreachable,
    /// A voter misses most scheduler drivers while another does not.
    #[strum(props(topic = "a-master-is-unfit-to-lead"))]
    DriversUnreachable,
    /// No agent can start tasks.
    #[strum(props(topic = "agents-cannot-start-tasks"))]
    AgentsImpaired,
    /// A master, an agent or a framework works around a fault of its host, such as a silent name server.
    #[strum(props(topic = "a-host-has-a-fault"))]
    HostWarning,
    /// A member's data is damaged, and its repair is in progress or blocked.
    #[strum(props(topic = "data-is-damaged"))]
    Damaged,
    /// A member's data was repaired within the last day.
    #[strum(props(topic = "data-was-repaired"))]
    Repaired,
    /// The members' histories differ, or their states do and none has a majority.
    #[strum(props(topic = "the-masters-disagree"))]
    StateDisputed,
    /// The certificate of an agent or a client has expired, or expires soon.
    #[strum(props(topic = "a-certificate-needs-renewal"))]
    PeerCertificate,
    /// Agents respond to the leader, but do not register.
    #[strum(props(topic = "agents-do-not-register"))]
    AgentsUnregistered,
    // From here on, a master or a command reports them by itself. Their entries in the runbook explain them.
    #[strum(props(topic = "no-leader"))]
    NoLeader,
    #[strum(props(topic = "a-master-has-a-new-address"))]
    Moved,
    #[strum(props(topic = "a-removed-master-is-running"))]
    Removed,
    #[strum(props(topic = "there-are-two-clusters"))]
    TwoClusters,
    #[strum(props(topic = "one-zone-holds-a-majority"))]
    Zone,
    #[strum(props(topic = "the-autopilot-is-paused"))]
    Paused,
    #[strum(props(topic = "the-status-is-incomplete"))]
    Incomplete,
    #[strum(props(topic = "backups-fail"))]
    Backup,
    #[strum(props(topic = "a-restore-is-incomplete"))]
    IncompleteRestore,
    #[strum(props(topic = "the-zookeeper-store-is-filling-up"))]
    Store,
    #[strum(props(topic = "the-authority-needs-attention"))]
    Authority,
    #[strum(props(topic = "a-port-is-not-secured"))]
    Unsecured,
    #[strum(props(topic = "settings-differ-between-masters"))]
    SettingsDiffer,
    #[strum(props(topic = "a-setting-looks-wrong"))]
    SettingMistake,
    #[strum(props(topic = "the-load-is-heavy"))]
    Load,
    #[strum(props(topic = "a-framework-is-disconnected"))]
    FrameworkAway,
    #[strum(props(topic = "a-framework-does-not-match-its-identity"))]
    FrameworkIdentity,
    #[strum(props(topic = "a-framework-gets-no-offers"))]
    NoOffers,
    #[strum(props(topic = "agents-cannot-limit-memory"))]
    UnlimitedMemory,
    #[strum(props(topic = "a-migration-is-not-finished"))]
    Migration,
    #[strum(props(topic = "a-master-does-not-finish-joining"))]
    Joining,
    #[strum(props(topic = "frameworks-are-not-isolated"))]
    Isolation,
    /// A managed cluster lacks members, or its manager.
    #[strum(props(topic = "a-kubernetes-cluster-is-degraded"))]
    Kubernetes,
    #[strum(props(topic = "a-kubernetes-cluster-needs-attention"))]
    KubernetesWarning,
    #[strum(props(topic = "a-drain-does-not-finish"))]
    Drain,
    /// Of a later release.
    Unknown,
}

impl FindingKind {
    /// The troubleshooting page, from the root of the source tree.
    pub const PAGE: &str = "docs/operating/troubleshooting.md";

    /// The kinds that the verdict can find.
    pub(super) fn of_verdict() -> impl Iterator<Item = FindingKind> {
        Self::VARIANTS
            .iter()
            .copied()
            .take_while(|it| *it != FindingKind::NoLeader)
    }

    /// All topics, some of them repeatedly.
    pub(super) fn topics() -> impl Iterator<Item = &'static str> {
        Self::VARIANTS.iter().filter_map(|it| it.get_str("topic"))
    }

    /// The first kind with this topic.
    pub(super) fn of_topic(topic: &str) -> FindingKind {
        let known = Self::VARIANTS.iter().find(|it| it.topic() == topic);
        known.copied().unwrap_or(FindingKind::Unknown)
    }

    pub(super) fn of_matter(matter: Matter) -> FindingKind {
        match matter {
            Matter::Founding | Matter::Leaderless => FindingKind::NoLeader,
            Matter::Joining => FindingKind::Joining,
            Matter::Address => FindingKind::Moved,
            Matter::NotFollowing => FindingKind::NoLeaderContact,
            Matter::Removed => FindingKind::Removed,
            Matter::Settings => FindingKind::SettingsDiffer,
            Matter::Damage => FindingKind::Damaged,
        }
    }

    /// Its name in metrics and JSON.
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// The anchor of its entry.
    pub fn topic(self) -> &'static str {
        self.get_str("topic").unwrap_or("troubleshooting")
    }

    /// Its entry, from the root of the source tree.
    pub fn runbook(self) -> Option<String> {
        self.get_str("topic").map(|anchor| format!("{}#{anchor}", Self::PAGE))
    }

    /// What an operator can do about it.
    pub fn advice(self) -> &'static str {
        use FindingKind as K;
        match self {
            K::NoFailover => "Do not restart a master until the rest are healthy.",
            K::EvenVoters => "Start another master with --join.",
            K::Down => "Start it, or check the network. If its host is lost, replace the member.",
            K::Damaged => "Repair is automatic. If it waits, remove the cause that it names.",
            K::Repaired => "Check the disk and the memory of that host.",
            K::StateDisputed => "Start the missing voters, and run `mesoraft members scrub`.",
            K::DiskFull => "Free space on the disk of its --work_dir; it resumes automatically.",
            K::DiskHangs => "Check the disk of its --work_dir.",
            K::NoLeaderContact | K::Unreachable => "Check the network and TLS between their Raft ports.",
            K::Stuck => "Check its load, and restart it if this lasts.",
            K::PortUnreachable => "Check its firewall, its advertised address and its limit on open files.",
            K::AgentsUnreachable => "Check that the agents run, and the firewall and MTU between them and this master.",
            K::DriversUnreachable => "Check the network between this master and the frameworks.",
            K::AgentsImpaired => "Run `mesoraft explain` for each agent's reason.",
            K::PeerCertificate => "Renew it on that host before a master restarts.",
            K::AgentsUnregistered => "Check the agent's log, its --master and its credential, or mark it gone.",
            K::HostWarning => "Check that host. The warning clears within a minute of the repair.",
            K::Lag => "If it does not catch up, check its disk and its network.",
            K::CertificateDefect | K::CertificateWarning => {
                "Replace the certificate files; they are reloaded without a restart."
            }
            K::Kubernetes => "Take no further server down until it has recovered.",
            K::NoOffers => "Check its capabilities, roles and constraints.",
            K::SettingsDiffer | K::Zone | K::SettingMistake => "Check the masters' flags.",
            _ => "",
        }
    }
}
