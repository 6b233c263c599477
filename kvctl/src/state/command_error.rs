//! Converts the errors of the state directory and its secrets to command errors.
//!
//! Each gets an exit code and a hint that names the next step.

use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::state::{self, secrets};

impl From<state::Error> for CommandError {
    fn from(error: state::Error) -> Self {
        let (exit, hint) = match &error {
            state::Error::Open { path, desired, .. } => (
                Exit::Refused,
                format!("nothing was changed; restrict its permissions: chmod {desired:03o} {}", path.display()),
            ),
            state::Error::OtherOwner { .. } => {
                (Exit::Refused, "nothing was changed; to use another directory, add --state-dir DIR".to_owned())
            }
            state::Error::HalfWritten { .. } => (
                Exit::Refused,
                "nothing was changed; move it away, or use another directory with --state-dir DIR".to_owned(),
            ),
            state::Error::Busy { .. } => (Exit::Error, "nothing was changed; wait for it to finish".to_owned()),
            state::Error::Io { .. } | state::Error::Write(_) => {
                (Exit::Error, "to use another directory, add --state-dir DIR".to_owned())
            }
        };
        let converted = Self::new(exit, error.to_string()).because_of_source(&error).hint(hint);
        if matches!(error, state::Error::Busy { .. }) { converted.contended() } else { converted }
    }
}

impl From<secrets::Error> for CommandError {
    fn from(error: secrets::Error) -> Self {
        match error {
            secrets::Error::State(error) => error.into(),
            secrets::Error::Lost { ref path } if path.ends_with("ca-key.pem") => {
                Self::new(Exit::Credentials, error.to_string())
                    .hint("nothing was changed; restore the file from a copy, or replace the CA: kvctl certs rotate-ca")
            }
            secrets::Error::Lost { ref path } if path.ends_with("admin.token") => {
                Self::new(Exit::Credentials, error.to_string())
                    .hint(format!("nothing was changed; {}", secrets::LOST_ADMIN_TOKEN_HINT))
            }
            secrets::Error::Lost { .. } | secrets::Error::Damaged { .. } => Self::new(
                Exit::Credentials,
                error.to_string(),
            )
            .because_of_source(&error)
            .hint(
                "nothing was changed; restore the file from a copy, or for a shared cluster in AWS run: kvctl cluster \
                 share --fetch",
            ),
            other => Self::failed(other.to_string()).because_of_source(&other),
        }
    }
}
