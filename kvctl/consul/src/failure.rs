//! The ways in which a request fails, and their HTTP statuses.
//!
//! A failure is never reported as `false`, as 404 or as an empty listing, because clients act on those.

use http::StatusCode;

use crate::limits::OPERATION_TIMEOUT;

/// The reason why a token may not do something.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Denial {
    /// It is missing, unknown, expired or revoked.
    Token,
    /// It does not cover the key, or may only read it.
    Key,
    /// The same for the proxy's `--sessions`.
    Sessions,
}

/// The reason why the cluster is unavailable to this proxy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outage {
    Untrusted,
    Unreachable,
    NoQuorum,
}

/// A failed request. The message is the response's body. It may name a key, so it must not be logged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Failure {
    #[error("{0}")]
    Invalid(String),
    /// Consul's clients look for these words.
    #[error("Permission denied: {1}")]
    Denied(Denial, String),
    /// Terraform splits its state only if the message has the words `too large`.
    #[error("{0}")]
    TooLarge(String),
    /// One of the proxy's tables is full.
    #[error("{0}")]
    Busy(String),
    #[error("{0}")]
    RateLimited(String),
    #[error("{0}")]
    Unsupported(String),
    /// Patroni looks for these words.
    #[error("invalid session \"{0}\"")]
    InvalidSession(String),
    #[error("the key is held by a session outside this proxy's --sessions; use the same --sessions for all proxies")]
    ForeignLock,
    /// A write may have been applied.
    #[error("{1}")]
    Outage(Outage, String),
    /// The cluster gave no result for another reason. A write may have been applied.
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

    /// Explains the failure of a call on a key under `--sessions`.
    pub(crate) fn on_sessions(self) -> Self {
        match self {
            Self::Denied(Denial::Key, reason) => {
                Self::Denied(Denial::Sessions, format!("{reason}; the token must cover the proxy's --sessions"))
            }
            other => other,
        }
    }

    pub(crate) fn status(&self) -> StatusCode {
        match self {
            Self::Invalid(_) => StatusCode::BAD_REQUEST,
            Self::Denied(..) => StatusCode::FORBIDDEN,
            Self::TooLarge(_) => StatusCode::PAYLOAD_TOO_LARGE,
            Self::Busy(_) | Self::RateLimited(_) => StatusCode::TOO_MANY_REQUESTS,
            Self::Unsupported(_) => StatusCode::NOT_IMPLEMENTED,
            Self::InvalidSession(_) | Self::ForeignLock | Self::Outage(..) | Self::Unavailable(_) => {
                StatusCode::INTERNAL_SERVER_ERROR
            }
        }
    }
}
