//! Decides what happens to the processes that are left when a command under a lock has exited.
//!
//! The lock is held until they are gone, but never longer than the job's linger time. A reader of a pipe is finishing
//! the command's output, and gets all of that time. Any other process may be a helper that never exits, so it is stopped
//! early. Readers whose input a daemon keeps open never finish; stopping them would end the daemon with SIGPIPE.

use std::collections::HashSet;
use std::time::Duration;

use super::processes::{PipeId, ProcessInfo, StandardInput};

/// How long background processes may run after the command has exited.
const BACKGROUND_TIMEOUT: Duration = Duration::from_secs(10);
/// How long any process may run after the command was interrupted.
const INTERRUPTED_TIMEOUT: Duration = Duration::from_secs(2);

/// A process that outlives the command.
pub(super) struct Leftover {
    pub(super) process: ProcessInfo,
    pub(super) input: StandardInput,
    pub(super) written_pipes: Vec<PipeId>,
}

impl Leftover {
    pub(super) fn inspect(process: &ProcessInfo) -> Self {
        Self { process: process.clone(), input: process.standard_input(), written_pipes: process.written_pipes() }
    }
}

/// The time since the command's exit, and what limits it.
#[derive(Clone, Copy)]
pub(super) struct LeftoverTime {
    pub(super) waited: Duration,
    pub(super) linger: Duration,
    pub(super) is_interrupted: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum LeftoverAction {
    /// Stop these processes, if any, and keep waiting.
    Stop(Vec<ProcessInfo>),
    /// All that is left passes on the output of daemons, and continues with them.
    LeaveToDaemons,
}

/// Decides which of the `awaited` processes to stop now.
///
/// `awaited` must list parents first. `daemon_pipes` are the pipes that the job's daemons have open for writing.
pub(super) fn decide(awaited: &[Leftover], daemon_pipes: &[PipeId], time: LeftoverTime) -> LeftoverAction {
    let is_time_up = time.waited >= time.linger || (time.is_interrupted && time.waited >= INTERRUPTED_TIMEOUT);
    let may_stop_any = is_time_up || time.waited >= BACKGROUND_TIMEOUT;
    if !may_stop_any {
        return LeftoverAction::Stop(Vec::new());
    }

    let spared = pipe_readers_and_descendants(awaited);
    let are_all_spared = spared.len() == awaited.len();
    if are_all_spared && only_daemons_feed(awaited, daemon_pipes) {
        return LeftoverAction::LeaveToDaemons;
    }

    let overdue = awaited.iter().filter(|leftover| is_time_up || !spared.contains(&leftover.process.pid));
    LeftoverAction::Stop(overdue.map(|leftover| leftover.process.clone()).collect())
}

/// Returns the ids of the processes that may still be finishing the command's output, and so are spared until the time
/// is up. `awaited` must list parents first.
fn pipe_readers_and_descendants(awaited: &[Leftover]) -> HashSet<i32> {
    let mut spared = HashSet::new();
    for Leftover { process, input, .. } in awaited {
        let may_read_pipe = matches!(input, StandardInput::Pipe(_) | StandardInput::Unknown);
        if may_read_pipe || spared.contains(&process.parent) {
            spared.insert(process.pid);
        }
    }
    spared
}

/// Whether a daemon writes to one of the readers, and none of them has reached the end of its input.
fn only_daemons_feed(readers: &[Leftover], daemon_pipes: &[PipeId]) -> bool {
    let has_writer =
        |pipe| daemon_pipes.contains(&pipe) || readers.iter().any(|other| other.written_pipes.contains(&pipe));
    // A pipe without a writer gives its reader end-of-file, so that reader will exit by itself.
    let may_be_finishing = |reader: &Leftover| match reader.input {
        StandardInput::Pipe(pipe) => !has_writer(pipe),
        StandardInput::Unknown => true,
        StandardInput::Other => false,
    };

    let reads_daemon = |reader: &Leftover| daemon_pipes.iter().any(|pipe| reader.input == StandardInput::Pipe(*pipe));
    readers.iter().any(reads_daemon) && !readers.iter().any(may_be_finishing)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINGER: Duration = Duration::from_secs(3600);

    fn pipe(inode: u64) -> PipeId {
        PipeId { device: 0, inode }
    }

    fn leftover(pid: i32, parent: i32, input: StandardInput, written: &[u64]) -> Leftover {
        let process = ProcessInfo { pid, parent, ..ProcessInfo::default() };
        Leftover { process, input, written_pipes: written.iter().copied().map(pipe).collect() }
    }

    /// Returns the pids to stop, or `None` if the lock is released. A daemon writes to pipe 1.
    fn overdue(awaited: &[Leftover], seconds: u64, is_interrupted: bool) -> Option<Vec<i32>> {
        let time = LeftoverTime { waited: Duration::from_secs(seconds), linger: LINGER, is_interrupted };
        match decide(awaited, &[pipe(1)], time) {
            LeftoverAction::Stop(processes) => Some(processes.iter().map(|process| process.pid).collect()),
            LeftoverAction::LeaveToDaemons => None,
        }
    }

    #[test]
    fn pipe_readers_and_their_children_run_until_the_linger_time_or_an_interruption() {
        for input in [StandardInput::Pipe(pipe(2)), StandardInput::Unknown] {
            let other = StandardInput::Other;
            let all = [leftover(2, 1, other, &[]), leftover(3, 1, input, &[]), leftover(4, 3, other, &[])];
            assert_eq!(overdue(&all, 9, false), Some(vec![]));
            assert_eq!(overdue(&all, 1, true), Some(vec![]));
            assert_eq!(overdue(&all, 3599, false), Some(vec![2]));
            assert_eq!(overdue(&all, 3600, false), Some(vec![2, 3, 4]));
            assert_eq!(overdue(&all, 2, true), Some(vec![2, 3, 4]));
        }
    }

    #[test]
    fn readers_of_a_daemon_do_not_hold_the_lock_once_the_others_have_finished() {
        let reader = |pid, input, written: &[u64]| leftover(pid, 1, StandardInput::Pipe(pipe(input)), written);
        let mut all = vec![reader(2, 1, &[2]), reader(3, 2, &[]), reader(4, 3, &[])];
        assert_eq!(overdue(&all, 10, false), Some(vec![]), "process 4 is finishing");
        all.pop();
        assert_eq!(overdue(&all, 9, false), Some(vec![]));
        assert_eq!(overdue(&all, 10, false), None);
        assert_eq!(overdue(&[reader(2, 2, &[2])], 10, false), Some(vec![]), "no daemon writes to it");
    }
}
