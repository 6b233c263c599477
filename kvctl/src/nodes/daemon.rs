//! Finds the kvnode binary on this machine, and starts it as a process.
//!
//! Every provider needs the binary. Only a local cluster starts it here, but all share the waits that check on it.

use std::path::{Path, PathBuf};
use std::process::Child;

use infra::topology::TopologyNode;

use super::process::{self, ProcessRecord};
use crate::state::{self, ClusterDir};

/// The file name of the daemon's binary.
pub(crate) const KVNODE_BINARY: &str = "kvnode";
/// How much of the log is shown when a daemon exits at startup.
const TAIL_LINES: usize = 10;
const TAIL_BYTES: u64 = 16 * 1024;

/// A failure to start a daemon.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The binary was not found. Nothing was changed.
    #[error("the kvnode binary was not found at {}", describe_search(tried))]
    NoProgram {
        /// The paths that were searched.
        tried: Vec<PathBuf>,
    },
    #[error("cannot start {node}")]
    Spawn { node: String, source: std::io::Error },
    /// The daemon exited right after it started.
    #[error("{node} exited right after its start ({status}); the end of {}:\n{tail}", log.display())]
    Ended {
        node: String,
        status: String,
        log: PathBuf,
        /// The log's last lines.
        tail: String,
    },
    /// The cluster's directory cannot be used.
    #[error(transparent)]
    State(#[from] state::Error),
}

/// Describes the searched paths: the first, which is the most likely one, and `PATH` for the rest.
fn describe_search(tried: &[PathBuf]) -> String {
    let first = tried.first().map(|path| path.display().to_string()).unwrap_or_default();
    if tried.len() > 1 { format!("{first}, nor in PATH") } else { first }
}

/// Finds the kvnode binary: at `named` if given, otherwise next to kvctl or in the search path.
///
/// # Errors
/// The binary was not found.
pub(crate) fn find_binary(named: Option<&Path>, search_path: &[PathBuf]) -> Result<PathBuf, Error> {
    let tried: Vec<PathBuf> = match named {
        Some(named) => vec![std::path::absolute(named).unwrap_or_else(|_| named.to_owned())],
        None => {
            let beside = std::env::current_exe().ok().map(|binary| binary.with_file_name(KVNODE_BINARY));
            beside.into_iter().chain(search_path.iter().map(|dir| dir.join(KVNODE_BINARY))).collect()
        }
    };
    tried.iter().find(|path| path.is_file()).cloned().ok_or(Error::NoProgram { tried })
}

/// A daemon that was just started.
#[derive(Debug)]
pub(crate) struct StartedNode {
    node: String,
    child: Child,
    log: PathBuf,
    /// The log's length at startup. Earlier output belongs to previous processes.
    log_start: u64,
}

impl StartedNode {
    /// Starts a prepared node and saves its process record.
    ///
    /// # Errors
    /// The node did not start, or its record was not saved. In the latter case the next `cluster up` adopts the
    /// process.
    pub(crate) fn start(
        binary: &Path,
        node: &TopologyNode,
        dir: &ClusterDir,
        arguments: Vec<String>,
    ) -> Result<Self, Error> {
        let log = dir.log_file(&node.name);
        let log_start = std::fs::metadata(&log).map_or(0, |metadata| metadata.len());
        let spawned = process::spawn(binary, &arguments, dir.root(), &log);
        let child = spawned.map_err(|source| Error::Spawn { node: node.name.to_string(), source })?;
        let mut started = Self { node: node.name.to_string(), child, log, log_start };
        started.check()?;

        // A child that has exited since then gets no record. The caller's next `check` reports its exit.
        if let Some(record) = ProcessRecord::of_running(started.child.id()) {
            // The child begins as a copy of kvctl that then executes the daemon. `/proc` may still show kvctl's command
            // line, so the daemon's is recorded instead.
            let record = ProcessRecord { program: binary.to_owned(), arguments, ..record };
            record.save(&dir.process_file(&node.name))?;
        }
        Ok(started)
    }

    /// Checks that the daemon is still running.
    ///
    /// # Errors
    /// The daemon exited. The error holds the tail of its log.
    pub(crate) fn check(&mut self) -> Result<(), Error> {
        match self.child.try_wait() {
            Ok(None) => Ok(()),
            Ok(Some(status)) => {
                let node = self.node.clone();
                let log = self.log.clone();
                Err(Error::Ended { node, status: status.to_string(), log, tail: self.indented_log_tail() })
            }
            Err(source) => Err(Error::Spawn { node: self.node.clone(), source }),
        }
    }

    fn indented_log_tail(&self) -> String {
        let lines = read_log_tail(&self.log, self.log_start);
        lines.iter().map(|line| format!("  {line}")).collect::<Vec<_>>().join("\n")
    }
}

/// Returns the last lines of a log after offset `start`. They only add detail to an error, so an unreadable log yields
/// none.
fn read_log_tail(log: &Path, start: u64) -> Vec<String> {
    let bytes = read_tail_bytes(log, start).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(TAIL_LINES)..].iter().map(|line| (*line).to_owned()).collect()
}

/// Reads at most the last `TAIL_BYTES` of what follows offset `start`.
fn read_tail_bytes(log: &Path, start: u64) -> std::io::Result<Vec<u8>> {
    use std::io::{Read, Seek, SeekFrom};
    let mut file = std::fs::File::open(log)?;
    let length = file.metadata().map_or(0, |metadata| metadata.len());
    let was_rotated = length < start;
    let start = if was_rotated { 0 } else { start };
    let tail_start = length.saturating_sub(TAIL_BYTES).max(start);

    let mut bytes = Vec::new();
    file.seek(SeekFrom::Start(tail_start))?;
    file.take(TAIL_BYTES).read_to_end(&mut bytes)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_binary_error_names_the_path() {
        let error = find_binary(Some(Path::new("/nowhere/kvnode")), &[]).expect_err("it is not there");
        assert_eq!(error.to_string(), "the kvnode binary was not found at /nowhere/kvnode");
    }
}
