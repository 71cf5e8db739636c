//! The reasons by the names that people and programs see.

use std::str::FromStr;

macro_rules! reasons {
    ($($reason:ident = $name:literal, $label:literal;)*) => {
        /// The first thing that speaks against an agent. Ordered by how close an offer is, the closest first.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) enum Reason {
            $(#[doc = $label] $reason,)*
        }

        impl Reason {
            /// All of them.
            pub(crate) const ALL: &'static [Reason] = &[$(Reason::$reason,)*];

            /// For programs.
            pub(crate) const fn name(self) -> &'static str {
                match self { $(Reason::$reason => $name,)* }
            }

            /// For people.
            pub(crate) const fn label(self) -> &'static str {
                match self { $(Reason::$reason => $label,)* }
            }
        }
    };
}

reasons! {
    Offered = "offered", "offered, not answered";
    Fits = "fits", "fits";
    Filtered = "filtered", "declined by the framework";
    QuotaGuarantee = "quota_guarantee", "held back for guarantees";
    QuotaLimit = "quota_limit", "over the quota limit";
    BelowMinimum = "below_minimum", "below the smallest offer";
    OfferedToOther = "offered_to_other", "in another offer";
    Constraints = "constraints", "excluded by offer constraints";
    Capability = "capability", "capability missing";
    Suppressed = "suppressed", "offers suppressed";
    FrameworkInactive = "framework_inactive", "framework inactive";
    Role = "role", "role not subscribed";
    InUse = "in_use", "in use";
    Reserved = "reserved", "reserved for another role";
    Impaired = "impaired", "cannot start tasks";
    Whitelist = "whitelist", "not in the whitelist";
    Deactivated = "deactivated", "deactivated";
    Draining = "draining", "draining";
    Disconnected = "disconnected", "disconnected";
    Maintenance = "maintenance", "down for maintenance";
    Unreachable = "unreachable", "unreachable";
    TooSmall = "too_small", "too small";
    Attributes = "attributes", "attributes differ";
}

impl FromStr for Reason {
    type Err = String;

    fn from_str(name: &str) -> Result<Reason, String> {
        Reason::ALL.iter().copied().find(|it| it.name() == name).ok_or_else(|| {
            let names: Vec<&str> = Reason::ALL.iter().map(|it| it.name()).collect();
            format!("Unknown reason '{name}'; valid reasons: {}", names.join(", "))
        })
    }
}
