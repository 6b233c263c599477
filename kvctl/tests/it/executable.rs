//! Programs that a test writes and then has executed, for every test program of kvctl.
//!
//! Linux refuses to execute a file that any process has open for writing ("Text file busy"). Were it opened in a test
//! process, a child that another test starts at that moment would hold it open until it has become its own program.
//! So another process writes it.

use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

/// Writes a file that can be executed at once.
pub(crate) fn write(path: &Path, content: impl AsRef<[u8]>) {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", r#"cat >"$0" && chmod 755 "$0""#]).arg(path).stdin(Stdio::piped());
    let mut writer = shell.spawn().expect("a shell");
    writer.stdin.take().expect("a pipe").write_all(content.as_ref()).expect("it is read");
    assert!(writer.wait().expect("it ends").success(), "cannot write {}", path.display());
}
