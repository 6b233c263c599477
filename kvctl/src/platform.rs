//! The differences between the systems that kvctl runs on.
//!
//! Local nodes and `kvctl lock` track processes through `/proc`, so they need Linux.

use crate::error::CommandError;

pub(crate) const IS_LINUX: bool = cfg!(target_os = "linux");

/// Refuses `feature` on systems other than Linux, before it has changed anything.
pub(crate) fn require_linux(feature: &str) -> Result<(), CommandError> {
    if IS_LINUX {
        return Ok(());
    }
    Err(CommandError::usage(format!("{feature} needs Linux, but this system is {}", std::env::consts::OS))
        .hint("run the command in a Linux container or virtual machine"))
}

/// Returns this machine's name, or an empty string if it is unknown.
pub(crate) fn hostname() -> String {
    nix::unistd::gethostname().unwrap_or_default().to_string_lossy().into_owned()
}

/// Asks the system to start writing a file's new pages to the disk, and to drop the written ones from its cache.
#[cfg(target_os = "linux")]
pub(crate) fn start_writeback(file: &std::fs::File) {
    // This is only advice. The file's sync reports any write error.
    let _advised = rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed);
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn start_writeback(_file: &std::fs::File) {}
