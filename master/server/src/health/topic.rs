//! The entries of the troubleshooting page, one of which explains each finding.

use replicated_log::Matter;

use super::Kind;

macro_rules! topics {
    ($($name:ident = $anchor:literal,)*) => {
        /// An entry of [`Topic::PAGE`].
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum Topic {
            $(#[doc = $anchor] $name,)*
            /// Of a master of another release, which names no entry or one that this release lacks.
            Unknown,
        }

        impl Topic {
            /// The page, from the root of the source tree.
            pub const PAGE: &str = "docs/operating/troubleshooting.md";

            pub(super) const ALL: &[Topic] = &[$(Topic::$name,)*];

            /// The anchor of the entry. Masters send it to commands of other releases, so it must not change.
            pub fn anchor(self) -> &'static str {
                match self {
                    $(Topic::$name => $anchor,)*
                    Topic::Unknown => "troubleshooting",
                }
            }
        }
    };
}

topics! {
    NoLeader = "no-leader",
    MasterDown = "a-master-is-down",
    NoFailover = "no-failover-is-possible",
    EvenVoters = "the-number-of-voters-is-even",
    Links = "masters-cannot-reach-each-other",
    Unfit = "a-master-is-unfit-to-lead",
    Moved = "a-master-has-a-new-address",
    Removed = "a-removed-master-is-running",
    TwoClusters = "there-are-two-clusters",
    Zone = "one-zone-holds-a-majority",
    Paused = "the-autopilot-is-paused",
    Incomplete = "the-status-is-incomplete",
    DiskFull = "a-disk-is-full",
    SlowDisk = "a-disk-is-slow-or-a-master-lags",
    Damaged = "data-is-damaged",
    Repaired = "data-was-repaired",
    Disputed = "the-masters-disagree",
    Backup = "backups-fail",
    IncompleteRestore = "a-restore-is-incomplete",
    Store = "the-zookeeper-store-is-filling-up",
    CertificateDefect = "a-certificate-is-rejected",
    CertificateExpiry = "a-certificate-needs-renewal",
    Authority = "the-authority-needs-attention",
    Unsecured = "a-port-is-not-secured",
    SettingsDiffer = "settings-differ-between-masters",
    SettingMistake = "a-setting-looks-wrong",
    Host = "a-host-has-a-fault",
    Load = "the-load-is-heavy",
    AgentsUnregistered = "agents-do-not-register",
    AgentsImpaired = "agents-cannot-start-tasks",
    FrameworkAway = "a-framework-is-disconnected",
    FrameworkIdentity = "a-framework-does-not-match-its-identity",
    NoOffers = "a-framework-gets-no-offers",
    UnlimitedMemory = "agents-cannot-limit-memory",
    Migration = "a-migration-is-not-finished",
    Joining = "a-master-does-not-finish-joining",
    Isolation = "frameworks-are-not-isolated",
}

impl Topic {
    pub(super) fn of_anchor(anchor: &str) -> Topic {
        let known = Topic::ALL.iter().find(|topic| topic.anchor() == anchor);
        known.copied().unwrap_or(Topic::Unknown)
    }

    /// The entry, from the root of the source tree.
    pub fn runbook(self) -> Option<String> {
        (self != Topic::Unknown).then(|| format!("{}#{}", Topic::PAGE, self.anchor()))
    }

    pub(super) fn of_matter(matter: Matter) -> Topic {
        match matter {
            Matter::Founding | Matter::Leaderless => Topic::NoLeader,
            Matter::Joining => Topic::Joining,
            Matter::Address => Topic::Moved,
            Matter::NotFollowing => Topic::Links,
            Matter::Removed => Topic::Removed,
            Matter::Settings => Topic::SettingsDiffer,
            Matter::Damage => Topic::Damaged,
            _ => Topic::Unknown,
        }
    }
}

impl From<Kind> for Topic {
    fn from(kind: Kind) -> Topic {
        match kind {
            Kind::NoFailover => Topic::NoFailover,
            Kind::EvenVoters => Topic::EvenVoters,
            Kind::Down => Topic::MasterDown,
            Kind::DiskFull => Topic::DiskFull,
            Kind::DiskHangs | Kind::Lag => Topic::SlowDisk,
            Kind::NoLeaderContact | Kind::Unreachable => Topic::Links,
            Kind::CertificateDefect => Topic::CertificateDefect,
            Kind::CertificateWarning | Kind::PeerCertificate => Topic::CertificateExpiry,
            Kind::Stuck | Kind::PortUnreachable | Kind::AgentsUnreachable | Kind::DriversUnreachable => Topic::Unfit,
            Kind::AgentsImpaired => Topic::AgentsImpaired,
            Kind::HostWarning => Topic::Host,
            Kind::Damaged => Topic::Damaged,
            Kind::Repaired => Topic::Repaired,
            Kind::StateDisputed => Topic::Disputed,
            Kind::AgentsUnregistered => Topic::AgentsUnregistered,
            Kind::Reported => Topic::Unknown,
        }
    }
}
