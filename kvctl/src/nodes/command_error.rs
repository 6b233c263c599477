//! Converts the errors of starting nodes and of reaching them to command errors.
//!
//! Each gets an exit code and a hint that names the next step.

use super::{bootstrap, clients, daemon};
use crate::error::CommandError;
use crate::exit_code::Exit;

impl From<daemon::Error> for CommandError {
    fn from(error: daemon::Error) -> Self {
        let (exit, hint) = match error {
            daemon::Error::State(error) => return error.into(),
            daemon::Error::NoProgram { .. } => {
                (Exit::Error, "nothing was changed; give its path: kvctl cluster up --kvnode PATH")
            }
            daemon::Error::Spawn { .. } => (Exit::Error, "fix the cause, then run: kvctl cluster up"),
            daemon::Error::Ended { .. } => (Exit::Partial, "fix the cause, then run: kvctl cluster up"),
        };
        Self::new(exit, error.to_string()).because_of_source(&error).hint(hint)
    }
}

impl From<bootstrap::Error> for CommandError {
    fn from(error: bootstrap::Error) -> Self {
        match error {
            bootstrap::Error::Launch(error) => error.into(),
            bootstrap::Error::DiskFull { .. } => Self::new(Exit::Partial, error.to_string())
                .hint("the nodes keep running; free or add disk space, then repeat: kvctl cluster up")
                .hint("or lower disk-floor in node_settings: kvctl cluster up -f cluster.yaml"),
            bootstrap::Error::DisksFull { .. } => Self::new(Exit::Partial, error.to_string())
                .hint("the nodes keep running; free or add disk space, then repeat: kvctl cluster up")
                .hint(bootstrap::LOWER_FLOOR_ADVICE),
            bootstrap::Error::FilesLost { ref nodes } => {
                let repair = match nodes.as_slice() {
                    [node] => {
                        format!("then, with three or more replicas, rebuild it: kvctl rolling-restart --node {node}")
                    }
                    _ => "then restart their processes one at a time, as in docs/runbooks/node-failing.md".to_owned(),
                };
                Self::new(Exit::Partial, error.to_string())
                    .hint("the nodes keep running; if the files were only moved, move them back")
                    .hint("otherwise save the data first: kvctl backup DIRECTORY")
                    .hint(repair)
            }
            // Failing early only avoids the wait, so the exit code is that of a timeout.
            bootstrap::Error::Blocked { ref condition } => {
                let mut converted = Self::new(Exit::TimedOut, error.to_string()).hint(condition.advice.action.clone());
                for command in &condition.advice.commands {
                    converted = converted.hint(command.clone());
                }
                converted
            }
            bootstrap::Error::TimedOut { .. } => Self::new(Exit::TimedOut, error.to_string())
                .hint("the started nodes keep running; read their logs: kvctl logs; to continue: kvctl cluster up"),
            bootstrap::Error::NotFormed { .. } | bootstrap::Error::WrongRead(_) => Self::failed(error.to_string())
                .because_of_source(&error)
                .hint("to find the cause: kvctl cluster status, kvctl logs"),
        }
    }
}

impl From<clients::ClientsError> for CommandError {
    fn from(error: clients::ClientsError) -> Self {
        match error {
            clients::ClientsError::State(error) => error.into(),
            clients::ClientsError::Build { ca_file, source } => Self::unusable(&ca_file, &source),
        }
    }
}
