//! Copies certificates, keys and token hashes from the state directory to a host, and reloads a running node.
//!
//! Contents go through standard input, never through arguments. All files are staged before any is renamed into place.

use std::path::PathBuf;
use std::time::Duration;

use infra::hosts::Host;
use infra::topology::NodeName;

use super::ssh::{Error, RemoteCommand, Ssh};
use crate::state::{ClusterDir, secrets};

/// Timeout for copying one file, and for the reload.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
/// Writes `$1.new` for owner `$2` with mode `$3`, as the playbook does.
const STAGE_FILE: &str =
    "umask 077; cd /etc/kvstore/credentials && cat >\"$1.new\" && chown \"$2\" \"$1.new\" && chmod \"$3\" \"$1.new\"";
/// Renames the staged files into place, and prints `running` if it reloaded a node.
const INSTALL_AND_RELOAD: &str = "
cd /etc/kvstore/credentials || exit 1
for file in \"$@\"; do mv -f \"$file.new\" \"$file\" || exit 1; done
if systemctl is-active --quiet kvnode.service; then systemctl reload kvnode.service && echo running; fi";

/// Returns each file's remote name, owner, mode and local path.
fn credential_files(dir: &ClusterDir, node: &NodeName) -> [(&'static str, &'static str, &'static str, PathBuf); 5] {
    let own = secrets::node_files(dir, node);
    [
        ("ca.pem", "root:kvnode", "0640", secrets::ca_file(dir)),
        ("tokens", "root:kvnode", "0640", dir.tokens_file()),
        ("certificate.pem", "root:kvnode", "0640", own.certificate),
        ("key.pem", "kvnode:kvnode", "0600", own.key),
        ("gossip-keyring", "kvnode:kvnode", "0600", dir.keyring_file()),
    ]
}

/// Delivers all credentials to a host. Returns whether a running node was reloaded.
///
/// # Errors
/// The host is unreachable or has no node installed. It has either the old files or all the new ones.
pub(crate) async fn deliver(ssh: &Ssh, host: &Host, dir: &ClusterDir) -> Result<bool, Error> {
    let files = credential_files(dir, &host.node.name);
    for (name, owner, mode, path) in &files {
        let arguments = [*name, *owner, *mode];
        let remote_command = RemoteCommand {
            what: "receive new credentials",
            script: STAGE_FILE,
            arguments: &arguments,
            input: Some(path),
            limit: COMMAND_TIMEOUT,
        };
        ssh.run(host, &remote_command).await?;
    }
    let names = files.each_ref().map(|(name, ..)| *name);
    install_and_reload(ssh, host, &names).await
}

/// Renames the staged files into place. Returns whether a node was running, and so was reloaded.
async fn install_and_reload(ssh: &Ssh, host: &Host, names: &[&str]) -> Result<bool, Error> {
    let remote_command = RemoteCommand {
        what: "reload its credentials",
        script: INSTALL_AND_RELOAD,
        arguments: names,
        input: None,
        limit: COMMAND_TIMEOUT,
    };
    Ok(ssh.run(host, &remote_command).await?.contains("running"))
}
