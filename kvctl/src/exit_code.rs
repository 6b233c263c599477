//! The exit codes of every command: one table, a stable contract with scripts.
//!
//! `kvctl help` prints the table. A code never changes its meaning.

/// The exit code of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Exit {
    /// Success, or nothing to do.
    Ok = 0,
    /// The command failed; the message says whether anything was changed.
    Error = 1,
    /// The command line or the specification is wrong; nothing was changed.
    Usage = 2,
    /// There are findings or pending changes, or the cluster is unhealthy.
    Findings = 10,
    /// The result could not be determined.
    Undetermined = 11,
    /// Timed out; operations that had started may continue.
    TimedOut = 12,
    /// Refused as unsafe; nothing was changed.
    Refused = 13,
    /// Stopped part-way; running the command again resumes it.
    Partial = 14,
    /// Credentials are missing, invalid or lack permission.
    Credentials = 15,
    /// Interrupted by the user.
    Interrupted = 130,
}

/// The list of exit codes in the help text.
pub(crate) const HELP: &str = "Exit codes: 0 ok, 1 error, 2 bad usage or specification, 10 findings, changes pending or
unhealthy, 11 result unknown, 12 timeout, 13 refused as unsafe, 14 stopped part-way (run it
again), 15 bad credentials, 130 interrupted.";

impl From<Exit> for std::process::ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit as u8)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_lists_every_exit_code() {
        let codes = [
            Exit::Ok,
            Exit::Error,
            Exit::Usage,
            Exit::Findings,
            Exit::Undetermined,
            Exit::TimedOut,
            Exit::Refused,
            Exit::Partial,
            Exit::Credentials,
            Exit::Interrupted,
        ];
        for code in codes.map(|code| code as u8) {
            let reported = HELP.split([' ', ',', '\n']).any(|word| word == code.to_string());
            assert!(reported, "{code} is not in the help");
        }
    }
}
