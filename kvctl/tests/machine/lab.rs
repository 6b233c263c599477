//! An isolated network, and helpers to run commands inside and outside it.
//!
//! The network is one bridge in its own namespace, which is deleted on drop. Shared by the test binaries `machine` and
//! `hosts`.

use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use testkit::wait;

use crate::needs;

/// The bridge's address, from which tests reach the machines.
pub(crate) const BRIDGE_ADDRESS: &str = "10.0.255.254";
/// The timeout of `wait_until`. One machine boots in seconds, but four on two busy cores take longer.
const WAIT_TIMEOUT: Duration = Duration::from_secs(600);

/// Runs a command and returns its stdout without trailing whitespace.
///
/// # Errors
/// Returns the status and all output if the command fails.
pub(crate) fn try_run(args: &[&str]) -> Result<String, String> {
    let output = Command::new(args[0]).args(&args[1..]).stdin(Stdio::null()).output().expect("the program starts");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end().to_owned();
    match output.status.success() {
        true => Ok(text(&output.stdout)),
        false => Err(format!("{args:?}: {}\n{}\n{}", output.status, text(&output.stdout), text(&output.stderr))),
    }
}

/// Runs a program that must succeed.
pub(crate) fn run(args: &[&str]) -> String {
    try_run(args).unwrap_or_else(|failure| panic!("{failure}"))
}

/// Waits as long as a machine may need.
#[track_caller]
pub(crate) fn wait_until<T>(observe: impl FnMut() -> Result<T, String>) -> T {
    wait::until(WAIT_TIMEOUT, observe)
}

/// An isolated network for machines.
pub(crate) struct LabNetwork {
    /// The name of the network namespace, and the prefix of its machines' names.
    pub(crate) name: String,
    /// The scratch directory, deleted on drop unless the test failed.
    pub(crate) dir: PathBuf,
}

impl LabNetwork {
    pub(crate) fn new() -> Self {
        static LABS: AtomicU32 = AtomicU32::new(0);
        let name = format!("kvt{}-{}", std::process::id(), LABS.fetch_add(1, Ordering::Relaxed));
        let dir = needs::target_dir().canonicalize().expect("the target directory").join("hosts").join(&name);
        std::fs::create_dir_all(&dir).expect("a folder");
        let lab = Self { name, dir };
        run(&["ip", "netns", "add", &lab.name]);
        for line in [
            "link set lo up".to_owned(),
            "link add br0 type bridge".to_owned(),
            format!("addr add {BRIDGE_ADDRESS}/16 dev br0"),
            "link set br0 up".to_owned(),
        ] {
            lab.ip(&line);
        }
        lab
    }

    /// Runs `ip` inside the isolated test network.
    pub(crate) fn ip(&self, line: &str) {
        let args: Vec<&str> = ["ip", "-n", &self.name].into_iter().chain(line.split(' ')).collect();
        run(&args);
    }

    /// Runs a program inside the isolated test network.
    pub(crate) fn try_run_inside(&self, args: &[&str]) -> Result<String, String> {
        let args: Vec<&str> = ["ip", "netns", "exec", &self.name].into_iter().chain(args.iter().copied()).collect();
        try_run(&args)
    }
}

impl Drop for LabNetwork {
    fn drop(&mut self) {
        drop(try_run(&["ip", "netns", "del", &self.name]));
        if std::thread::panicking() {
            drop(writeln!(std::io::stderr(), "what is left of the machines: {}", self.dir.display()));
        } else {
            drop(std::fs::remove_dir_all(&self.dir));
        }
    }
}
