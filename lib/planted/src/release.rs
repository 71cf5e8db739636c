//! Lets one build play the next release, so that a rolling upgrade to it can be tested.

use crate::RELEASE_VARIABLE;

/// Whether this process pretends to have one more feature. Builds without debug assertions never do.
pub fn pretends_next_release() -> bool {
    match std::env::var(RELEASE_VARIABLE).unwrap_or_default().as_str() {
        _ if !cfg!(debug_assertions) => false,
        "" => false,
        "next" => true,
        other => {
            eprintln!("{RELEASE_VARIABLE}: expected 'next', not '{other}'");
            std::process::exit(2);
        }
    }
}
