//! Converts the errors of local processes to command errors.
//!
//! Each gets an exit code and a hint that names the next step.

use super::launch;
use crate::error::CommandError;
use crate::exit_code::Exit;

impl From<launch::Error> for CommandError {
    fn from(error: launch::Error) -> Self {
        let (exit, hint) = match error {
            launch::Error::State(error) => return error.into(),
            launch::Error::Start(error) => return error.into(),
            launch::Error::Hangs { .. } => {
                (Exit::TimedOut, "the node may be blocked on an unresponsive disk; check the disk, then try again")
            }
            launch::Error::PortsTaken { .. } => {
                (Exit::Partial, "the node is stopped; once its ports are free: kvctl cluster up")
            }
            launch::Error::Signal { .. } => (Exit::Error, "check whether the process belongs to another user"),
        };
        Self::new(exit, error.to_string()).because_of_source(&error).hint(hint)
    }
}
