//! Runs the playbooks' `data.sh`, the only code that looks for a node's data and its volume.
//!
//! `facts` and `inspection` call it from their own scripts, which saves a round trip. Only the playbooks delete data.

use std::time::Duration;

use infra::hosts::{Host, Hosts};

use super::ssh::{Error, RemoteCommand, Ssh};

const SCRIPT: &str = include_str!("../../../../playbooks/roles/host/files/data.sh");
/// Timeout of a mount: the script's own 120 s, plus a margin for a busy host.
const MOUNT_TIMEOUT: Duration = Duration::from_secs(180);

/// Returns a script in which `caller` can run `data.sh` as the function `data_sh`.
pub(crate) fn with_data_script(caller: &str) -> String {
    format!("data_sh() (\n{SCRIPT})\n{caller}")
}

/// Returns a host's arguments of `data.sh`. An empty value means that the setting is not configured.
pub(crate) fn script_arguments(hosts: &Hosts, host: &Host) -> [String; 2] {
    [
        format!("own_volume={}", hosts.own_volume(host).map(|own| own.to_string()).unwrap_or_default()),
        format!("data_dir={}", hosts.data_dir(host).unwrap_or_default()),
    ]
}

/// Tries once to mount the volume of a node's data. The host's facts then show whether it has appeared.
pub(crate) async fn try_mount(ssh: &Ssh, hosts: &Hosts, host: &Host) -> Result<(), Error> {
    let [own_volume, data_dir] = script_arguments(hosts, host);
    let command = RemoteCommand {
        what: "mount its data volume",
        script: SCRIPT,
        arguments: &["action=mount", &own_volume, &data_dir],
        input: None,
        limit: MOUNT_TIMEOUT,
    };
    ssh.run(host, &command).await.map(drop)
}
