//! Changes the user and the capabilities of the launcher.

use caps::errors::CapsError;
use caps::{CapSet, CapsHashSet};
use nix::unistd::{Gid, setgid, setgroups, setuid};

use crate::spec::Capabilities;
use crate::user::Identity;

pub(super) fn assume(
    identity: Option<&Identity>,
    groups: &[Gid],
    capabilities: Option<Capabilities>,
) -> Result<(), String> {
    let failed = |error| format!("cannot set capabilities; the agent must be root and have them itself: {error}");
    if let Some(capabilities) = capabilities {
        capabilities.restrict().map_err(failed)?;
    }
    if let Some(&Identity { uid, gid }) = identity {
        setgroups(groups)
            .and_then(|()| setgid(gid.into()))
            .and_then(|()| setuid(uid.into()))
            .map_err(|error| format!("cannot switch to uid {uid}: {error}"))?;
    }
    capabilities.map_or(Ok(()), Capabilities::grant).map_err(failed)
}

impl Capabilities {
    fn restrict(self) -> Result<(), CapsError> {
        for capability in caps::read(None, CapSet::Bounding)? {
            if capability.bitmask() & self.bounding == 0 {
                caps::drop(None, CapSet::Bounding, capability)?;
            }
        }
        // Otherwise the change of user clears the permitted set.
        caps::securebits::set_keepcaps(true)
    }

    /// Only ambient capabilities survive the `exec` of an ordinary user, and they have to be inheritable.
    fn grant(self) -> Result<(), CapsError> {
        let granted = caps::all().into_iter().filter(|it| it.bitmask() & self.effective != 0);
        let granted: CapsHashSet = granted.collect();
        caps::set(None, CapSet::Inheritable, &granted)?;
        granted
            .iter()
            .try_for_each(|capability| caps::raise(None, CapSet::Ambient, *capability))
    }
}
