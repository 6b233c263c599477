//! Converts the errors of `plugin` to command errors.
//!
//! Each gets an exit code and a hint that names the next step.

use super::plugin;
use crate::error::CommandError;

impl From<plugin::Error> for CommandError {
    fn from(error: plugin::Error) -> Self {
        let install_hint = format!("to install it, see {}", plugin::INSTALL_GUIDE_URL);
        match error {
            plugin::Error::Missing => Self::usage(error.to_string()).hint(install_hint).hint(
                "nothing was changed; these commands work without it: kvctl cluster status, kvctl logs, kvctl \
                    token list",
            ),
            plugin::Error::TooOld { .. } => Self::usage(error.to_string()).hint(install_hint),
            plugin::Error::Unusable { .. } => Self::failed(error.to_string()).because_of_source(&error),
        }
    }
}
