//! The one error type of a mirror.
//!
//! Its kind decides the exit code, and whether a follower tries again.

use std::fmt;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The source or the target cannot serve now. A follower retries only this kind.
    Unavailable,
    Credentials,
    /// The command line is wrong, or a key exceeds a limit of the target.
    Usage,
    /// Continuing could destroy keys.
    Refused,
    /// `--finish` has asked this run to end.
    HandedOver,
    Interrupted,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    pub kind: ErrorKind,
    pub message: String,
    pub hint: Option<String>,
}

impl Error {
    #[must_use]
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), hint: None }
    }

    pub(crate) fn unavailable(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Unavailable, message)
    }

    pub(crate) fn usage(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Usage, message)
    }

    pub(crate) fn refused(message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self::new(ErrorKind::Refused, message).hint(hint)
    }

    pub(crate) fn hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }

    pub(crate) fn of_target(error: &kvclient::Error) -> Self {
        Self::of_cluster("the target", error)
    }

    pub(crate) fn of_source(error: &kvclient::Error) -> Self {
        Self::of_cluster("the source", error)
    }

    fn of_cluster(side: &str, error: &kvclient::Error) -> Self {
        let kind = match error.problem().map(|problem| problem.status) {
            Some(401 | 403) => ErrorKind::Credentials,
            Some(400 | 413) => ErrorKind::Usage,
            _ => ErrorKind::Unavailable,
        };
        let hint = error.problem().and_then(|problem| problem.hint.clone());
        Self { kind, message: format!("{side} has failed: {error}"), hint }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Error {}
