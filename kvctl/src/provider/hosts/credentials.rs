//! Certificates, keys and token hashes of the state folder, brought to a host. A running node reads them again.
//!
//! They go through standard input, never through arguments. All are put beside the old ones first and then take their
//! places together. The keyring of gossip is not among them: nodes read it at their start.

use std::path::PathBuf;
use std::time::Duration;

use infra::hosts::Host;
use infra::topology::NodeName;

use super::ssh::{Error, RemoteCommand, Ssh};
use crate::state::{Folder, secrets};

/// Longest time for one file, and for reading them again.
const LIMIT: Duration = Duration::from_secs(60);
/// Writes `$1.new` for owner `$2` with mode `$3`, as the playbook does.
const PLACE: &str =
    "umask 077; cd /etc/kvstore/credentials && cat >\"$1.new\" && chown \"$2\" \"$1.new\" && chmod \"$3\" \"$1.new\"";
/// Puts the new files in their places and says `running` if a node was told.
const TAKE_UP: &str = "
cd /etc/kvstore/credentials || exit 1
for file in \"$@\"; do mv -f \"$file.new\" \"$file\" || exit 1; done
if systemctl is-active --quiet kvnode.service; then systemctl reload kvnode.service && echo running; fi";

/// Name on the host, owner, mode, and file of this machine.
fn files(folder: &Folder, node: &NodeName) -> [(&'static str, &'static str, &'static str, PathBuf); 4] {
    let own = secrets::node_files(folder, node);
    [
        ("ca.pem", "root:kvnode", "0640", secrets::ca_file(folder)),
        ("tokens", "root:kvnode", "0640", folder.tokens_file()),
        ("certificate.pem", "root:kvnode", "0640", own.certificate),
        ("key.pem", "kvnode:kvnode", "0600", own.key),
    ]
}

/// Brings all to a host; whether a running node was told to read them again.
///
/// # Errors
/// The host cannot be reached or is no node. The old files are in place, or all new ones.
pub async fn deliver(ssh: &Ssh, host: &Host, folder: &Folder) -> Result<bool, Error> {
    let files = files(folder, &host.node.name);
    for (name, owner, mode, path) in &files {
        let arguments = [*name, *owner, *mode];
        let remote_command = RemoteCommand {
            what: "take new credentials",
            script: PLACE,
            arguments: &arguments,
            input: Some(path),
            limit: LIMIT,
        };
        ssh.run(host, &remote_command).await?;
    }
    let names = files.each_ref().map(|(name, ..)| *name);
    let remote_command = RemoteCommand {
        what: "read its credentials again",
        script: TAKE_UP,
        arguments: &names,
        input: None,
        limit: LIMIT,
    };
    Ok(ssh.run(host, &remote_command).await?.contains("running"))
}
