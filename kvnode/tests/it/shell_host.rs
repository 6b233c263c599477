//! A shell on a host of its own, for tests that use kvnode as an operator does.
//!
//! The script runs in new network, mount and process namespaces, so it can use any address, and its nodes end with it.

use std::process::Command;

use crate::cluster::acquire_test_lock;
use crate::process;

const NAMESPACES: [&str; 6] = ["--map-root-user", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"];
/// `eventually COMMAND` repeats a command until it succeeds. A failing script shows the ends of its `*.log` files.
const PRELUDE: &str = r#"
    PATH=$(dirname "$0"):$PATH:/usr/sbin:/sbin
    trap 'tail -n 20 ./*.log >&2' EXIT
    eventually() {
        local limit=$((SECONDS + 60))
        until "$@"; do
            [ $SECONDS -lt $limit ] || { echo "timed out: $*" >&2; exit 1; }
            sleep 0.3
        done
    }
    ip link set lo up
"#;

/// Runs a bash script in an empty directory, and asserts that each of its commands succeeds.
pub(crate) async fn run(script: &str) {
    if !["bash", "ip", "unshare", "curl", "openssl"].into_iter().all(testkit::requires) {
        return;
    }
    if !Command::new("unshare").args(NAMESPACES).arg("true").output().is_ok_and(|probe| probe.status.success()) {
        return testkit::skip("tests that need user and network namespaces");
    }

    let _turn = acquire_test_lock().await;
    let directory = tempfile::tempdir().expect("a directory");
    let output = Command::new("unshare")
        .args(NAMESPACES)
        .args(["bash", "-euc", &format!("{PRELUDE}{script}")])
        .arg(process::binary())
        .env("no_proxy", "*")
        .current_dir(directory.path())
        .output()
        .expect("unshare is installed");
    assert!(output.status.success(), "{script}\n{}", String::from_utf8_lossy(&output.stderr));
}
