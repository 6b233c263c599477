//! A roll's operations on one host's service: query it, upload a binary, switch over with a restart, stop and start.
//!
//! Each is an idempotent remote command. Files are replaced atomically, and the node is down only for its restart.

use std::path::Path;
use std::time::Duration;

use certificates::write_private;
use futures_util::future::join_all;
use infra::hosts::Host;

use super::rollback::HostStartConfig;
use super::ssh::{Error, RemoteCommand, Ssh};
use crate::nodes::node_settings;
use crate::roll::settings::{LoadedSettings, ObservedSettings};
use crate::state::ClusterDir;

pub(crate) const QUERY_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for uploading a binary: tens of megabytes over a slow link.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// Timeout of a restart: the unit's 90 s stop timeout, plus a margin for a busy host.
pub(crate) const RESTART_TIMEOUT: Duration = Duration::from_secs(150);

/// Prints the path of the running binary, or else of the installed one, and then the configuration. If both have the
/// same digest it prints the installed one, which `up` may have moved from the directory of release 0.2.0.
const OBSERVE: &str = "
pid=$(systemctl show kvnode.service --property=MainPID | cut -d= -f2)
program=$(readlink \"/proc/$pid/exe\" 2>/dev/null)
next=$(readlink -f /usr/local/bin/kvnode)
if ! [ -x \"$program\" ] || [ \"${program##*/kvstore/}\" = \"${next##*/kvstore/}\" ]; then program=$next; fi
[ -n \"$program\" ] || exit 1
printf '%s\\n' \"$program\"
exec cat /etc/kvstore/kvnode.toml";
/// Prints `there` if the binary with digest `$1` is present.
const HAS_BINARY: &str = "
if printf '%s  %s\\n' \"$1\" \"/usr/libexec/kvstore/$1/kvnode\" | sha256sum --check --status 2>/dev/null; then
    echo there
fi";
const BINARY_PRESENT_REPLY: &str = "there";
/// Installs the binary from standard input, if it matches the digest `$1`.
const RECEIVE_BINARY: &str = "
umask 022
place=/usr/libexec/kvstore/$1
mkdir -p \"$place\" && cat >\"$place/kvnode.part\" || exit 1
printf '%s  %s\\n' \"$1\" \"$place/kvnode.part\" | sha256sum --check --status || { echo 'it arrived damaged' >&2; exit 1; }
chmod 0755 \"$place/kvnode.part\" && mv -f \"$place/kvnode.part\" \"$place/kvnode\"";
/// Validates the configuration from standard input with the binary `$1`, installs both, and restarts the node.
const SWITCH_AND_RESTART: &str = "
umask 027
new=/etc/kvstore/kvnode.toml.new
cat >\"$new\" && chown root:kvnode \"$new\" && chmod 0640 \"$new\" || exit 1
\"$1\" check-config --config \"$new\" >&2 || { rm -f \"$new\"; exit 1; }
ln -sfn \"$1\" /usr/local/bin/kvnode.new && mv -fT /usr/local/bin/kvnode.new /usr/local/bin/kvnode || exit 1
mv -f \"$new\" /etc/kvstore/kvnode.toml || exit 1
exec systemctl restart kvnode.service";

/// Prints the complaints of the binary `$1` about the configuration `$2`, without their positions in its temporary file.
const CHECK_CONFIGURATION: &str = "
file=$(mktemp) || exit 1
trap 'rm -f \"$file\"' EXIT
printf %s \"$2\" >\"$file\" || exit 1
said=$(\"$1\" check-config --config \"$file\" 2>&1) || printf '%s\\n' \"${said:-no reason}\" | sed \"s|$file:[0-9:]* ||\"";
/// The playbooks' script, which prints `pending` if the node has started before its files were written.
const PENDING: &str = include_str!("../../../../playbooks/roles/kvnode/files/pending.sh");

/// Returns the path of a binary on a host. The playbooks use the same directory, which SELinux labels `bin_t`.
pub(crate) fn binary_path(digest: &str) -> String {
    format!("/usr/libexec/kvstore/{digest}/kvnode")
}

/// Returns the node's current binary and configuration.
pub(crate) async fn observe(ssh: &Ssh, host: &Host) -> Result<HostStartConfig, Error> {
    let remote_command = RemoteCommand {
        what: "report its binary and settings",
        script: OBSERVE,
        arguments: &[],
        input: None,
        limit: QUERY_TIMEOUT,
    };
    let output = ssh.run(host, &remote_command).await?;
    let (binary, configuration) = output.split_once('\n').unwrap_or((&output, ""));
    Ok(HostStartConfig { program: binary.to_owned(), configuration: configuration.to_owned() })
}

/// Reads the shared settings of all hosts in parallel.
pub(crate) async fn observe_settings(ssh: &Ssh, hosts: impl IntoIterator<Item = &Host>) -> ObservedSettings {
    let reads = hosts.into_iter().map(|host| async { (host.node.name.clone(), read_settings(ssh, host).await) });
    join_all(reads).await.into_iter().collect()
}

/// The playbook writes the configuration without restarting the node, so the file alone proves nothing.
async fn read_settings(ssh: &Ssh, host: &Host) -> Result<LoadedSettings, String> {
    let script = format!("echo \"$(\n{PENDING})\"\nexec cat /etc/kvstore/kvnode.toml");
    let command = RemoteCommand {
        what: "report its settings",
        script: &script,
        // A roll of settings keeps the running binary, so another installed one would stay pending for ever.
        arguments: &["files"],
        input: None,
        limit: QUERY_TIMEOUT,
    };
    let output = ssh.run(host, &command).await.map_err(|error| error.to_string())?;

    let (pending, configuration) = output.split_once('\n').unwrap_or_default();
    Ok(LoadedSettings { values: node_settings::parse(configuration)?, is_stale: pending == "pending" })
}

/// Returns the complaints of a binary on the host about a configuration, or `None` if it accepts that.
pub(crate) async fn check(ssh: &Ssh, host: &Host, start_config: &HostStartConfig) -> Result<Option<String>, Error> {
    let command = RemoteCommand {
        what: "check the configuration",
        script: CHECK_CONFIGURATION,
        arguments: &[&start_config.program, &start_config.configuration],
        input: None,
        limit: QUERY_TIMEOUT,
    };
    let output = ssh.run(host, &command).await?;
    Ok(Some(output.trim().to_owned()).filter(|complaints| !complaints.is_empty()))
}

pub(crate) async fn stop(ssh: &Ssh, host: &Host) -> Result<(), Error> {
    control(ssh, host, "stop kvnode", "exec systemctl stop kvnode.service").await
}

/// Starts the node, unless it is running.
pub(crate) async fn start(ssh: &Ssh, host: &Host) -> Result<(), Error> {
    control(ssh, host, "start kvnode", "exec systemctl start kvnode.service").await
}

async fn control(ssh: &Ssh, host: &Host, what: &'static str, script: &str) -> Result<(), Error> {
    ssh.run(host, &RemoteCommand { what, script, arguments: &[], input: None, limit: RESTART_TIMEOUT }).await.map(drop)
}

/// Uploads a binary to the host, unless it is already there.
pub(crate) async fn install(ssh: &Ssh, host: &Host, digest: &str, binary: &Path) -> Result<(), Error> {
    let arguments = [digest];
    let query = RemoteCommand {
        what: "check for the binary",
        script: HAS_BINARY,
        arguments: &arguments,
        input: None,
        limit: QUERY_TIMEOUT,
    };
    if ssh.run(host, &query).await?.contains(BINARY_PRESENT_REPLY) {
        return Ok(());
    }
    let send = RemoteCommand {
        what: "receive the binary",
        script: RECEIVE_BINARY,
        arguments: &arguments,
        input: Some(binary),
        limit: UPLOAD_TIMEOUT,
    };
    ssh.run(host, &send).await.map(drop)
}

/// Restarts the node with the given binary and configuration.
pub(crate) async fn switch_and_restart(
    ssh: &Ssh,
    host: &Host,
    dir: &ClusterDir,
    start_config: &HostStartConfig,
) -> Result<(), Error> {
    // The script reads the configuration from standard input, which `RemoteCommand` takes from a local file.
    let file = dir.node_dir(&host.node.name).join("kvnode.toml");
    ClusterDir::ensure_dir(&dir.node_dir(&host.node.name))?;
    write_private(&file, start_config.configuration.as_bytes()).map_err(crate::state::Error::from)?;

    let arguments = [start_config.program.as_str()];
    let remote_command = RemoteCommand {
        what: "restart kvnode",
        script: SWITCH_AND_RESTART,
        arguments: &arguments,
        input: Some(&file),
        limit: RESTART_TIMEOUT,
    };
    ssh.run(host, &remote_command).await.map(drop)
}
