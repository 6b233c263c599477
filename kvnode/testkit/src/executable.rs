//! Writes executable files for all of kvctl's test binaries.
//!
//! Linux refuses to execute a file that is open for writing ("Text file busy"). If the test process opened the file, a
//! child forked by a concurrent test would hold the descriptor until its `exec`. A separate process therefore writes
//! the file.

use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

/// Writes a file that can be executed at once.
pub fn write(path: &Path, content: impl AsRef<[u8]>) {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", r#"cat >"$0" && chmod 755 "$0""#]).arg(path).stdin(Stdio::piped());
    let mut writer = shell.spawn().expect("a shell");
    writer.stdin.take().expect("a pipe").write_all(content.as_ref()).expect("it is read");
    assert!(writer.wait().expect("it ends").success(), "cannot write {}", path.display());
}
