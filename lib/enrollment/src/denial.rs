//! Why a call has changed nothing.

use serde::{Deserialize, Serialize};

/// The body of a rejection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
#[expect(missing_docs, reason = "the messages describe them")]
pub enum Denial {
    #[error("this cluster does not issue identities; enable that with `mesoraft identities adopt`")]
    NoAuthority,
    #[error("the token is unknown: it is wrong, or expired more than a week ago")]
    UnknownToken,
    #[error("the token has expired; get another with `mesoraft tokens create`")]
    ExpiredToken,
    #[error("the token is used up; get another with `mesoraft tokens create`")]
    UsedToken,
    #[error("the token was revoked")]
    RevokedToken,
    #[error("the masters do not know this identity; run `mesoraft join` with a new token")]
    UnknownIdentity,
    #[error("this identity was revoked; to return, run `mesoraft join` with a token that was created afterwards")]
    Revoked,
    #[error(
        "this machine was marked gone, has left or has vanished; to return, run `mesoraft join` with a token that was \
         created afterwards"
    )]
    Gone,
    /// With the name of its role.
    #[error("the {0} identity has ended, and needs a new key")]
    NeedsNewKey(String),
    /// With the principal.
    #[error("the address belongs to {0} until that has been absent for 30 s")]
    AddressInUse(String),
    #[error("too many requests to join; retry in a second")]
    RateLimited,
    #[error("{0}")]
    Forbidden(String),
    #[error("{0}")]
    Invalid(String),
    /// With the address of the original.
    #[error("this machine is a clone of the one at {0}; run `mesoraft join` with a token to give it its own identity")]
    Copy(String),
    /// Worth a retry.
    #[error("{0}")]
    Pending(String),
}

impl Denial {
    /// Its HTTP status.
    pub fn status(&self) -> u16 {
        match self {
            Denial::Invalid(_) => 400,
            Denial::NoAuthority => 404,
            Denial::NeedsNewKey(_) | Denial::AddressInUse(_) | Denial::Copy(_) | Denial::Pending(_) => 409,
            Denial::RateLimited => 429,
            _ => 403,
        }
    }

    /// Whether it can pass by itself.
    pub fn is_temporary(&self) -> bool {
        matches!(self, Denial::RateLimited | Denial::AddressInUse(_) | Denial::Pending(_))
    }
}
