//! What this master calls itself.

/// The Mesos version whose protocol this master speaks. Purely numeric: clients parse it, and some crash otherwise.
pub const MESOS_VERSION: &str = "1.12.0";

/// The cluster version up to which this program supports everything.
pub(crate) fn supported() -> u32 {
    #[cfg(debug_assertions)]
    if planted::pretends_next_release() {
        return master_core::version::REHEARSAL.since;
    }
    master_core::version::SUPPORTED
}

/// Our own version.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
