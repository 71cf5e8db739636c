//! Small, realistic bugs that the chaos tests must find: the test of the tests.
//!
//! The product asks [`Bug::is_injected`] at the places where such a mistake could have been made. Without the feature
//! `planted-bugs` the answer is a constant, and nothing of a bug is compiled. With it, at most one bug is chosen, by `inject`
//! or by the variable [`VARIABLE`] of the environment. A build without debug assertions ignores the feature.

mod bug;
mod release;

pub use bug::Bug;
#[cfg(all(feature = "planted-bugs", debug_assertions))]
pub use chosen::inject;
pub use release::pretends_next_release;

/// The variable of the environment that names the bug of a process.
pub const VARIABLE: &str = "MESORAFT_PLANTED_BUG";
/// With the value `next`, a build with debug assertions pretends to be a release with one more feature.
pub const RELEASE_VARIABLE: &str = "MESORAFT_PRETENDED_RELEASE";

#[cfg(not(all(feature = "planted-bugs", debug_assertions)))]
impl Bug {
    /// Whether this process is to behave as if it had this bug.
    #[inline(always)]
    pub const fn is_injected(self) -> bool {
        false
    }
}

#[cfg(all(feature = "planted-bugs", debug_assertions))]
mod chosen {
    use std::sync::atomic::{AtomicU32, Ordering};

    use crate::{Bug, VARIABLE};

    const UNREAD: u32 = u32::MAX;
    const NONE: u32 = u32::MAX - 1;
    static CHOSEN: AtomicU32 = AtomicU32::new(UNREAD);

    impl Bug {
        /// Whether this process is to behave as if it had this bug.
        pub fn is_injected(self) -> bool {
            if CHOSEN.load(Ordering::Relaxed) == UNREAD {
                inject(from_environment());
            }
            CHOSEN.load(Ordering::Relaxed) == self as u32
        }
    }

    /// Chooses the bug of this process, whatever the environment says.
    pub fn inject(bug: Option<Bug>) {
        CHOSEN.store(bug.map_or(NONE, |it| it as u32), Ordering::Relaxed);
    }

    fn from_environment() -> Option<Bug> {
        let name = std::env::var(VARIABLE).ok().filter(|name| !name.is_empty())?;
        // A misspelt bug must not pass for a test of it.
        Some(name.parse().unwrap_or_else(|error| {
            eprintln!("{VARIABLE}: {error}");
            std::process::exit(2)
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_is_read_as_written_and_another_is_refused_with_all_names() {
        for bug in Bug::ALL {
            assert_eq!(bug.name().parse(), Ok(*bug));
        }
        let error = "none".parse::<Bug>().unwrap_err();
        assert!(error.contains("'none'") && error.contains("forget-vote"), "{error}");
    }

    #[test]
    fn only_the_chosen_bug_is_injected() {
        let injected = || Vec::from_iter(Bug::ALL.iter().copied().filter(|it| it.is_injected()));
        #[cfg(all(feature = "planted-bugs", debug_assertions))]
        {
            inject(Some(Bug::ForgetVote));
            assert_eq!(injected(), [Bug::ForgetVote]);
            inject(None);
        }
        assert_eq!(injected(), []);
    }
}
