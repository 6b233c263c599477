//! An exclusive lock file that records its holder's process id.
//!
//! The lock is advisory, and the kernel releases it however the process ends. The file is never removed, so it names
//! the last holder until the next one has written its own id.

use std::fs::{File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::time::Duration;

use nix::errno::Errno;
use nix::unistd::Pid;

use super::clock;

/// Delay between attempts while the holder has not written its process id.
const RETRY_DELAY: Duration = Duration::from_millis(10);
/// Maximum number of retries (2 s in total). A holder in another container is not visible, and uses them all up.
const MAX_RETRIES: u32 = 200;

/// The lock could not be acquired.
#[derive(Debug)]
pub enum LockFileError {
    /// Another process holds the lock. Contains its process id, if it wrote one.
    Held(Option<u32>),
    /// The file cannot be created, locked or written.
    Io(io::Error),
}

impl From<io::Error> for LockFileError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

/// Locks the file until the returned handle is dropped. Creates it with mode 0600 if it is missing.
pub fn take(path: &Path) -> Result<File, LockFileError> {
    acquire_with_pause(path, || clock::pause_thread(RETRY_DELAY))
}

/// Locks the file and writes this process id into it. If another process holds the lock, it retries after `pause`
/// only to find out which one.
fn acquire_with_pause(path: &Path, mut pause: impl FnMut()) -> Result<File, LockFileError> {
    let file = OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(0o600).open(path)?;
    let mut retries_left = MAX_RETRIES;
    loop {
        match file.try_lock() {
            Ok(()) => break,
            Err(TryLockError::Error(error)) => return Err(error.into()),
            Err(TryLockError::WouldBlock) => {}
        }
        // Locking and writing are two steps. In between, the file is empty or names a process that has exited.
        let holder = read_holder_pid(&file);
        if holder.is_some_and(is_running) || retries_left == 0 {
            return Err(LockFileError::Held(holder));
        }
        retries_left -= 1;
        pause();
    }

    // Overwritten in place, because a full disk may not give a freed block back.
    let holder = format!("{}\n", std::process::id());
    file.write_all_at(holder.as_bytes(), 0)?;
    file.set_len(holder.len() as u64)?;
    Ok(file)
}

fn read_holder_pid(file: &File) -> Option<u32> {
    // No process id has more digits than this.
    let mut text = [0; 20];
    let length = file.read_at(&mut text, 0).ok()?;
    str::from_utf8(&text[..length]).ok()?.strip_suffix('\n')?.parse().ok()
}

fn is_running(process: u32) -> bool {
    i32::try_from(process).is_ok_and(|id| nix::sys::signal::kill(Pid::from_raw(id), None) != Err(Errno::ESRCH))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A process id that cannot exist: Linux assigns none above 2^22.
    const DEAD_PID: &str = "99999999\n";

    /// A file that is locked by a holder that has not written yet.
    fn just_locked(text: &str) -> tempfile::NamedTempFile {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, text).expect("written");
        file.as_file().try_lock().expect("free");
        file
    }

    #[test]
    fn a_holder_that_has_not_written_its_id_yet_is_waited_for() {
        let holder = std::process::id();
        for before in ["", "1", DEAD_PID] {
            let file = just_locked(before);
            let taken =
                acquire_with_pause(file.path(), || std::fs::write(&file, format!("{holder}\n")).expect("written"));
            assert!(matches!(taken, Err(LockFileError::Held(Some(id))) if id == holder), "{before:?}: {taken:?}");
        }
    }

    #[test]
    fn invisible_holder_is_reported_after_all_retries() {
        for (text, expected) in [("", None), (DEAD_PID, Some(99_999_999))] {
            let (file, mut pauses) = (just_locked(text), 0);
            let taken = acquire_with_pause(file.path(), || pauses += 1);
            assert!(matches!(taken, Err(LockFileError::Held(id)) if id == expected), "{taken:?}");
            assert_eq!(pauses, MAX_RETRIES);
        }
    }

    #[test]
    fn lock_is_acquired_if_holder_exits_before_writing_pid() {
        let file = just_locked(DEAD_PID);
        let _held = acquire_with_pause(file.path(), || file.as_file().unlock().expect("unlocked")).expect("free");
        let second = acquire_with_pause(file.path(), || panic!("a holder that runs is not waited for"));
        assert!(matches!(second, Err(LockFileError::Held(Some(id))) if id == std::process::id()), "{second:?}");
    }
}
