//! A roll's operations on one host's service: query it, upload a binary, and switch over with a restart.
//!
//! Each is an idempotent remote command. Files are replaced atomically, and the node is down only for its restart.

use std::path::Path;
use std::time::Duration;

use certificates::write_private;
use infra::hosts::Host;

use super::rollback::HostStartConfig;
use super::ssh::{Error, RemoteCommand, Ssh};
use crate::state::ClusterDir;

const QUERY_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for uploading a binary: tens of megabytes over a slow link.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// Timeout of a restart: the unit's 90 s stop timeout, plus a margin for a busy host.
const RESTART_TIMEOUT: Duration = Duration::from_secs(150);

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

/// Returns the path of a binary on a host. The playbooks use the same directory, which SELinux labels `bin_t`.
pub(super) fn binary_path(digest: &str) -> String {
    format!("/usr/libexec/kvstore/{digest}/kvnode")
}

/// Returns the node's current binary and configuration.
pub(super) async fn observe(ssh: &Ssh, host: &Host) -> Result<HostStartConfig, Error> {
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

/// Uploads a binary to the host, unless it is already there.
pub(super) async fn install(ssh: &Ssh, host: &Host, digest: &str, binary: &Path) -> Result<(), Error> {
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
pub(super) async fn switch_and_restart(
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
