//! Converts the errors of local processes to command errors.
//!
//! Each gets an exit code and a hint that names the next step.

use super::{launch, observe};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::nodes::bootstrap;

impl From<launch::Error> for CommandError {
    fn from(error: launch::Error) -> Self {
        let (exit, hint) = match error {
            launch::Error::State(error) => return error.into(),
            launch::Error::NoProgram { .. } => {
                (Exit::Error, "nothing was changed; give its path: kvctl cluster up --kvnode PATH")
            }
            launch::Error::Spawn { .. } => (Exit::Error, "fix the cause, then run: kvctl cluster up"),
            launch::Error::Ended { .. } => (Exit::Partial, "fix the cause, then run: kvctl cluster up"),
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

impl From<observe::ClientsError> for CommandError {
    fn from(error: observe::ClientsError) -> Self {
        match error {
            observe::ClientsError::State(error) => error.into(),
            observe::ClientsError::Build { ca_file, source } => Self::unusable(&ca_file, &source),
        }
    }
}
