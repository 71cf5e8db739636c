//! The errors of operations.

use std::fmt::Display;

use client::OperatorError;

/// Why an operation has not been started.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// Another manager is active, or none is.
    #[error("this manager is a standby")]
    Standby,
    /// No cluster has the name.
    #[error("{0}")]
    NotFound(String),
    /// Nothing has changed, and a retry will not help.
    #[error("{0}")]
    Rejected(String),
    /// The outcome is unknown, and a retry is safe.
    #[error("{0}")]
    Unavailable(String),
}

impl Error {
    pub(crate) fn rejected(cause: impl Display) -> Error {
        Error::Rejected(format!("{cause:#}"))
    }

    pub(crate) fn unavailable(cause: impl Display) -> Error {
        Error::Unavailable(format!("{cause:#}"))
    }
}

impl From<OperatorError> for Error {
    fn from(error: OperatorError) -> Error {
        let text = format!("the manager cannot query the masters: {error}");
        match error {
            OperatorError::Refused { status: 400..500, .. } => Error::Rejected(text),
            _ => Error::Unavailable(text),
        }
    }
}
