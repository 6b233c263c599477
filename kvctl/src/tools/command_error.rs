//! Converts the errors of `binary_check` to command errors.
//!
//! Each gets an exit code and a hint that names the next step.

use super::binary_check;
use super::elf::Architecture;
use crate::error::CommandError;
use crate::exit_code::Exit;

impl From<binary_check::Error> for CommandError {
    fn from(error: binary_check::Error) -> Self {
        let exit = if matches!(error, binary_check::Error::Unreadable { .. }) { Exit::Error } else { Exit::Refused };
        let remedy = match &error {
            binary_check::Error::Unreadable { .. } => "check that the file exists and is readable",
            binary_check::Error::Misfit { processor: Some(Architecture::Aarch64 | Architecture::Other), .. } => {
                "use kvnode-aarch64 from a release archive, or build kvnode for that architecture; pass it with --kvnode PATH"
            }
            binary_check::Error::Strange { .. } | binary_check::Error::Misfit { .. } => {
                "use kvnode from a release archive, or build one (make dist), and pass it with --kvnode PATH"
            }
        };
        Self::new(exit, error.to_string()).because_of_source(&error).hint("nothing was changed").hint(remedy)
    }
}
