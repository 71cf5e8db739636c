//! Which release a process of a build for tests pretends to be, so that clusters of several releases need one build only.

/// Variable of the environment that names the release: `former` or `next`.
pub const RELEASE_VARIABLE: &str = "MESORAFT_PRETENDED_RELEASE";

/// A release other than this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Release {
    /// The first one, commit 8f52d2f, as the other members see it: it knows nothing of cluster versions.
    Former,
    /// One that has a feature more than this.
    Next,
}

/// What this process pretends to be; always nothing in builds without debug assertions.
#[cfg(not(debug_assertions))]
pub const fn pretended_release() -> Option<Release> {
    None
}

/// What this process pretends to be; always nothing in builds without debug assertions.
#[cfg(debug_assertions)]
pub fn pretended_release() -> Option<Release> {
    match std::env::var(RELEASE_VARIABLE).ok()?.as_str() {
        "" => None,
        "former" => Some(Release::Former),
        "next" => Some(Release::Next),
        other => {
            eprintln!("{RELEASE_VARIABLE}: '{other}' is neither 'former' nor 'next'");
            std::process::exit(2);
        }
    }
}
