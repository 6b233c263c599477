//! The ways in which a request fails, and their HTTP statuses.
//!
//! A failure is never reported as `false`, as 404 or as an empty listing, because clients act on those.

use http::StatusCode;

use crate::limits::OPERATION_TIMEOUT;

/// A failed request. The message is the response's body. It may name a key, so it must not be logged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Failure {
    #[error("{0}")]
    Invalid(String),
    /// Consul's clients look for these words.
    #[error("Permission denied: {0}")]
    Denied(String),
    #[error("{0}")]
    TooLarge(String),
    /// One of the proxy's tables is full.
    #[error("{0}")]
    Busy(String),
    #[error("{0}")]
    Unsupported(String),
    /// Patroni looks for these words.
    #[error("invalid session \"{0}\"")]
    InvalidSession(String),
    #[error("the key is held by a session outside this proxy's --sessions; use the same --sessions for all proxies")]
    ForeignLock,
    /// The cluster did not respond, or not usefully. A write may have been applied.
    #[error("{0}")]
    Unavailable(String),
}

impl Failure {
    pub(crate) fn timed_out() -> Self {
        Self::Unavailable(format!(
            "no result within {} s, because the cluster is slow or the keys keep changing; a write may still be \
             applied; try again",
            OPERATION_TIMEOUT.as_secs()
        ))
    }

    pub(crate) fn status(&self) -> StatusCode {
        match self {
            Self::Invalid(_) => StatusCode::BAD_REQUEST,
            Self::Denied(_) => StatusCode::FORBIDDEN,
            Self::TooLarge(_) => StatusCode::PAYLOAD_TOO_LARGE,
            Self::Busy(_) => StatusCode::TOO_MANY_REQUESTS,
            Self::Unsupported(_) => StatusCode::NOT_IMPLEMENTED,
            Self::InvalidSession(_) | Self::ForeignLock | Self::Unavailable(_) => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }
}
