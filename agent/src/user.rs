//! Which user a process runs as.

use nix::unistd::{Gid, Uid, User};

/// A user of the host, by number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    /// User id.
    pub(crate) uid: u32,
    /// The user's own group id.
    pub(crate) gid: u32,
}

/// The identity to switch to for `user`; `None` when the supervisor already is that user. Besides names, numbers are understood:
/// `1000` or, with a group, `1000:100`. A number that the host does not know has group 0, as elsewhere.
///
/// Errors: a sentence for the task's status: the user is unknown, or only root may switch.
pub(crate) fn switch_to(user: &str) -> Result<Option<Identity>, String> {
    let known = look_up(user)
        .map_err(|error| format!("cannot look up user '{user}': {error}"))?
        .ok_or_else(|| format!("no such user '{user}' on this agent"))?;
    let own = Uid::effective();
    if (known.uid, known.gid) == (own.as_raw(), Gid::effective().as_raw()) {
        return Ok(None);
    }
    if !own.is_root() {
        return Err(format!(
            "cannot run as user '{user}': the agent runs as uid {own}, not as root"
        ));
    }
    Ok(Some(known))
}

/// The user's own group and supplementary groups. A user given by number has no others.
pub(crate) fn groups(user: &str, identity: &Identity) -> Result<Vec<Gid>, String> {
    let failed = |error: &dyn std::error::Error| format!("cannot look up the groups of user '{user}': {error}");
    let name = std::ffi::CString::new(user).map_err(|error| failed(&error))?;
    nix::unistd::getgrouplist(&name, identity.gid.into()).map_err(|error| failed(&error))
}

/// Whether `user` has this id. One that cannot be looked up has none.
pub(crate) fn has_uid(user: &str, uid: u32) -> bool {
    look_up(user).is_ok_and(|known| known.is_some_and(|it| it.uid == uid))
}

fn look_up(user: &str) -> nix::Result<Option<Identity>> {
    let of = |known: User| Identity {
        uid: known.uid.as_raw(),
        gid: known.gid.as_raw(),
    };
    if let Some(known) = User::from_name(user)? {
        return Ok(Some(of(known)));
    }
    let (uid, gid) = match user.split_once(':') {
        Some((uid, gid)) => (uid.parse().ok(), Some(gid.parse().ok())),
        None => (user.parse().ok(), None),
    };
    let Some(uid) = uid else { return Ok(None) };
    Ok(match gid {
        Some(gid) => gid.map(|gid| Identity { uid, gid }),
        None => Some(User::from_uid(Uid::from_raw(uid))?.map_or(Identity { uid, gid: 0 }, of)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_have_names_or_numbers() {
        let of = |user: &str| look_up(user).unwrap();
        assert_eq!(of("root"), Some(Identity { uid: 0, gid: 0 }));
        assert_eq!(of("0"), of("root"));
        assert_eq!(of("4711:12"), Some(Identity { uid: 4711, gid: 12 }));
        assert_eq!(
            of("4123456789"),
            Some(Identity {
                uid: 4_123_456_789,
                gid: 0
            })
        );
        for nobody in ["-1", "1:x", "x:1", "1:2:3", ""] {
            assert_eq!(of(nobody), None, "{nobody}");
        }
    }

    #[test]
    fn an_unknown_user_is_named_in_the_error() {
        assert!(
            switch_to("no-such-user-here")
                .unwrap_err()
                .contains("no-such-user-here")
        );
    }
}
