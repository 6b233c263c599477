//! Today's kvctl takes over a cluster that the real programs of the previous release created, without losing a request.
//!
//! `acceptance/takeover.py` has the steps, and `.ci/previous.sh` builds the release.

use std::path::PathBuf;

use super::account::{EmulatedAccount, prerequisites_met, tests_directory};
use super::engine_environment;
use crate::{emulator, needs};

#[expect(clippy::print_stderr, reason = "the output shows how many requests were sent")]
fn take_over(engine: &str, expected_launches: usize) {
    let Some(previous) = std::env::var_os("KVSTORE_PREVIOUS_KVNODE").map(PathBuf::from) else {
        return testkit::skip("the takeover needs KVSTORE_PREVIOUS_KVNODE");
    };
    if !prerequisites_met() {
        return;
    }
    let mut account = EmulatedAccount::new(1);
    let Some(tools) = engine_environment(engine, &account) else { return };
    let mut command = account.command(&emulator::python());
    command.envs(tools).arg("-B").arg(tests_directory().join("acceptance/takeover.py")).arg(engine);
    command.args([previous, needs::daemon_path()].map(|kvnode| kvnode.with_file_name("")));
    eprintln!("{}", account.finish(command, 0, |_, _| {}).stdout);
    assert_eq!(account.hypervisor.launched, expected_launches);
    assert_eq!(account.hypervisor.world().denied, [""; 0]);
    account.assert_neighbours_unchanged();
}

#[test]
#[ignore = "deep: takeover"]
fn cluster_of_the_previous_release_is_taken_over_with_the_sdk() {
    // The scenario asks for one new instance.
    take_over("sdk", 4);
}

#[test]
#[ignore = "deep: takeover"]
fn cluster_of_the_previous_release_is_taken_over_with_terraform() {
    take_over("terraform", 3);
}
