//! The reasons by the names that people and programs see.

use strum::{EnumMessage, EnumString, IntoStaticStr, VariantArray};

/// The first thing that speaks against an agent, with its label. Ordered by how close an offer is, the closest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, EnumMessage, EnumString, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "snake_case", parse_err_ty = String, parse_err_fn = unknown)]
pub(crate) enum Reason {
    /// offered, not answered
    Offered,
    /// fits
    Fits,
    /// declined by the framework
    Filtered,
    /// held back for guarantees
    QuotaGuarantee,
    /// over the quota limit
    QuotaLimit,
    /// below the smallest offer
    BelowMinimum,
    /// in another offer
    OfferedToOther,
    /// excluded by offer constraints
    Constraints,
    /// capability missing
    Capability,
    /// offers suppressed
    Suppressed,
    /// framework inactive
    FrameworkInactive,
    /// role not subscribed
    Role,
    /// in use
    InUse,
    /// reserved for another role
    Reserved,
    /// cannot start tasks
    Impaired,
    /// not in the whitelist
    Whitelist,
    /// deactivated
    Deactivated,
    /// draining
    Draining,
    /// disconnected
    Disconnected,
    /// down for maintenance
    Maintenance,
    /// unreachable
    Unreachable,
    /// too small
    TooSmall,
    /// attributes differ
    Attributes,
}

fn unknown(name: &str) -> String {
    let names = Vec::from_iter(Reason::VARIANTS.iter().map(|it| it.name())).join(", ");
    format!("Unknown reason '{name}'; valid reasons: {names}")
}

impl Reason {
    /// For programs.
    pub(crate) fn name(self) -> &'static str {
        self.into()
    }

    /// For people.
    pub(crate) fn label(self) -> &'static str {
        self.get_documentation().unwrap_or_default()
    }
}
