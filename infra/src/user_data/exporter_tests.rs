//! Where an instance gets the node exporter: the boot script's own functions, with stubs for systemd and the packages.

use std::process::Command;

use super::{BODY, LOADER};

/// Skips the node's own steps. The unit can be enabled if the image has it, or once a package has brought it.
const SHELL_STUBS: &str = r#"
step() { :; }
wake_agent() { :; }
is_debian() { [ "$SYSTEM" = debian ]; }
packages() { echo "installs $1"; [ "$1" = spal-release ] || HAS_UNIT=yes; }
systemctl() { [ "$2" = enable ] && [ -n "$HAS_UNIT" ] && echo runs; }
sleep() { echo retries; exit 1; }
say() { [[ $1 != *"no host metrics" ]] || echo warns; }
sync() { exit 0; }
ADDRESS=10.0.0.11 PORT=8080
set_up_node
"#;

#[test]
fn exporter_is_installed_only_from_a_repository_that_can_be_reached() {
    if !testkit::requires("bash") {
        return;
    }
    let (functions, _) = LOADER.rsplit_once("\nmain ").expect("the call of main");
    let from_amazon = "installs spal-release\ninstalls golang-github-prometheus-node-exporter\nruns\n";

    for (machine, expected) in [
        ("SYSTEM=debian OFFLINE= HAS_UNIT=", "installs prometheus-node-exporter\nruns\n"),
        ("SYSTEM=debian OFFLINE=yes HAS_UNIT=", "warns\n"),
        ("SYSTEM=debian OFFLINE=yes HAS_UNIT=yes", "runs\n"),
        ("SYSTEM=amazon OFFLINE= HAS_UNIT=", from_amazon),
        ("SYSTEM=amazon OFFLINE=yes HAS_UNIT=", from_amazon),
        ("SYSTEM=amazon OFFLINE=yes HAS_UNIT=yes", "runs\n"),
    ] {
        let script = format!("REGION=r SHA256= JOBS= {machine}\n{functions}\n{BODY}{SHELL_STUBS}");
        let output = Command::new("bash").args(["-c", &script]).output().expect("bash runs");
        assert!(output.status.success(), "{machine}: {output:?}");
        assert_eq!(String::from_utf8_lossy(&output.stdout), expected, "{machine}");
    }
}
