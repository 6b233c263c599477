//! The errors of creating a client and of calling a cluster.
//!
//! [`Error::outcome`] reports whether a failed operation may have been applied, which decides if a retry is safe.

use std::collections::BTreeSet;

use kvnode_api::types::{Outcome, Problem};

/// The start of rustls's message for a certificate that it rejects.
pub(super) const INVALID_CERTIFICATE: &str = "invalid peer certificate";

/// An error while creating a client. Nothing was sent.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    /// The list of endpoints is empty.
    #[error("no endpoint was given")]
    NoEndpoint,
    /// An endpoint is not of the form `https://host:port`.
    #[error("{text:?} is not an endpoint of the form https://host:port")]
    BadEndpoint {
        /// The invalid endpoint.
        text: String,
    },
    /// The token has control or non-ASCII characters.
    #[error("the token contains characters that are not allowed in an HTTP header")]
    BadToken,
    /// The CA PEM contains no usable certificate.
    #[error("the CA certificate cannot be used: {reason}")]
    BadAuthority {
        /// A description of the error.
        reason: String,
    },
    /// The HTTP library refused its settings.
    #[error("cannot create the HTTP client")]
    Http {
        /// The HTTP library's error.
        source: reqwest::Error,
    },
}

/// A failed attempt to reach one endpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attempt {
    /// The URL of the endpoint.
    pub endpoint: String,
    /// A description of the failure.
    pub reason: String,
}

/// The error of a call to the cluster.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A node responded with a problem document. After several attempts, this is the first problem with an unknown
    /// write outcome, or else the last one.
    #[error("{endpoint}: {}: {}", problem.title, problem.detail)]
    Refused {
        /// The endpoint that responded.
        endpoint: String,
        /// The problem document in the error response.
        problem: Box<Problem>,
    },
    /// No endpoint accepted a connection, so the operation was not applied.
    #[error("no node could be reached: {}", format_attempts(attempts))]
    Unreachable {
        /// The failure of each endpoint.
        attempts: Vec<Attempt>,
    },
    /// The request may have been sent, but no node responded.
    #[error("{endpoint} did not respond: {reason}")]
    NoAnswer {
        /// The endpoint that the request was sent to.
        endpoint: String,
        /// A description of the failure.
        reason: String,
        /// Whether the operation may have been applied; always [`Outcome::NotApplied`] for reads.
        outcome: Outcome,
    },
    /// The response could not be parsed. The server may not be a kvnode, or may run another release.
    #[error("{endpoint} sent an unexpected response: {reason}")]
    BadAnswer {
        /// The endpoint that responded.
        endpoint: String,
        /// A description of what is wrong with the response.
        reason: String,
        /// Whether the operation may have been applied.
        outcome: Outcome,
    },
    /// The key is `.` or `..`, which a URL cannot carry. Nothing was sent; use a batch instead.
    #[error("the keys '.' and '..' cannot be used in a URL; send them in a batch")]
    KeyNotSendable,
}

impl Error {
    /// Returns whether the operation may have been applied.
    #[must_use]
    pub fn outcome(&self) -> Outcome {
        match self {
            Self::Refused { problem, .. } => problem.outcome,
            Self::Unreachable { .. } | Self::KeyNotSendable => Outcome::NotApplied,
            Self::NoAnswer { outcome, .. } | Self::BadAnswer { outcome, .. } => *outcome,
        }
    }

    /// Returns whether no node was reached because the client rejected the certificates of most endpoints. Waiting does
    /// not help: the CA is wrong, or the certificates have expired or name other hosts.
    #[must_use]
    pub fn is_untrusted(&self) -> bool {
        let Self::Unreachable { attempts } = self else { return false };
        // Counting attempts would mislead: a name has one for each address, and often nothing listens on the IPv6 one.
        let all_endpoints: BTreeSet<_> = attempts.iter().map(|attempt| &attempt.endpoint).collect();
        let rejections = attempts.iter().filter(|attempt| attempt.reason.starts_with(INVALID_CERTIFICATE));
        let untrusted_endpoints: BTreeSet<_> = rejections.map(|attempt| &attempt.endpoint).collect();
        2 * untrusted_endpoints.len() > all_endpoints.len()
    }

    /// Returns the problem document, if a node responded with one.
    #[must_use]
    pub fn problem(&self) -> Option<&Problem> {
        match self {
            Self::Refused { problem, .. } => Some(problem),
            _ => None,
        }
    }
}

fn format_attempts(attempts: &[Attempt]) -> String {
    let describe = |attempt: &Attempt| format!("{} ({})", attempt.endpoint, attempt.reason);
    let mut texts: Vec<_> = attempts.iter().map(describe).collect();
    texts.dedup();
    texts.join(", ")
}

/// Returns the message of the root cause: "connection refused" rather than "error sending request".
pub(super) fn root_cause(error: &dyn std::error::Error) -> String {
    let mut deepest = error;
    while let Some(source) = deepest.source() {
        deepest = source;
    }
    deepest.to_string()
}
