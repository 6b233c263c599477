//! Asks a host whether it can be set up, what else filters its traffic, and whether it reaches its peers.
//!
//! The requirements are in the playbooks' `inspect.sh` and `data.sh`, so `plan`, `up` and a run by hand agree. Nothing
//! here changes a host.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use infra::hosts::{FirewallScope, Host, Hosts};

use super::data::{self, with_data_script};
use super::ssh::{Error, RemoteCommand, Ssh};

const SCRIPT: &str =
    concat!("data_sh action=check \"$@\"\n", include_str!("../../../../playbooks/roles/host/files/inspect.sh"));
/// Timeout of the inspection script. It is long because dnf may have to fetch its metadata first.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(180);
/// Connects from the address `$1` to all further arguments at once, and prints those that fail, each with the reason.
const CONNECT: &str = r#"exec python3 -I -S -c '
import socket, sys
from concurrent.futures import ThreadPoolExecutor
def attempt(peer):
    try:
        socket.create_connection(tuple(peer.split(":")), 4, (sys.argv[1], 0)).close()
        return ""
    except OSError as error:
        return "%s %s\n" % (peer, error.strerror or error)
sys.stdout.writelines(ThreadPoolExecutor(64).map(attempt, sys.argv[2:]))' "$@""#;

/// The parsed output of both scripts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct HostInspection {
    /// Unmet requirements, each with its remedy.
    pub(crate) problems: Vec<String>,
    pub(crate) warnings: Vec<String>,
    /// Firewalls other than ours that may drop incoming packets.
    pub(crate) firewalls: Vec<String>,
    /// The packages that the setup would install.
    pub(crate) packages: Vec<String>,
    /// Whether the host has a node exporter that the playbooks did not install.
    pub(crate) has_own_exporter: bool,
    /// Shared libraries that the node has loaded and an update has replaced.
    pub(crate) replaced: Vec<String>,
    /// The source address of the ssh connection, as the host sees it.
    pub(crate) client: Option<Ipv4Addr>,
    /// The address that the node binds.
    pub(crate) listen: Option<Ipv4Addr>,
}

impl HostInspection {
    /// Parses the script's `key=value` lines, in which a key may repeat.
    fn parse(text: &str) -> Self {
        let values = |key: &str| -> Vec<String> {
            let value = |line: &str| Some(line.strip_prefix(key)?.strip_prefix('=')?.replace(char::is_control, ""));
            text.lines().filter_map(value).collect()
        };
        let address = |key: &str| values(key).first()?.parse().ok();
        let mut packages = values("install");
        // The value of `exporter` is the node exporter's package, or `present` if it is installed already.
        packages.extend(values("exporter").into_iter().filter(|exporter| exporter != "present"));
        Self {
            packages,
            // `foreign` lists software on the host that the playbooks did not install.
            has_own_exporter: values("foreign").iter().any(|what| what == "exporter"),
            problems: values("problem"),
            warnings: values("warning"),
            firewalls: values("firewall"),
            replaced: values("replaced"),
            client: address("client"),
            listen: address("listen"),
        }
    }
}

/// Returns the arguments of both scripts, the same ones that the Ansible role `host` passes.
/// An empty value means that the setting is not configured.
fn script_arguments(hosts: &Hosts, host: &Host) -> [String; 10] {
    let node = &host.node;
    let setup = hosts.setup();
    // The firewall and the node exporter are installed unless cluster.yaml turns them off.
    let firewall = if setup.firewall.unwrap_or(true) { "firewall" } else { "" };
    let exporter = if setup.node_exporter.unwrap_or(true) { "exporter" } else { "" };
    let extra_open_ports: Vec<String> =
        setup.firewall_more_rules.iter().map(|rule| format!("{}/{}", rule.protocol, rule.port)).collect();
    let [own_volume, data_dir] = data::script_arguments(hosts, host);
    [
        format!("wants=node {firewall} {exporter}"),
        format!("address={}", node.api.ip()),
        format!("listen={}", hosts.listen_address(host).map(|address| address.to_string()).unwrap_or_default()),
        format!("dialed={}", host.ssh_host),
        format!("tcp={} {}", node.api.port(), node.peer.port()),
        format!("udp={}", node.gossip.port()),
        own_volume,
        data_dir,
        format!("scope={}", setup.firewall_scope.map(FirewallScope::word).unwrap_or_default()),
        format!("open={}", extra_open_ports.join(" ")),
    ]
}

pub(crate) async fn inspect(ssh: &Ssh, hosts: &Hosts, host: &Host) -> Result<HostInspection, Error> {
    let arguments = script_arguments(hosts, host);
    let arguments = arguments.each_ref().map(String::as_str);
    let command = RemoteCommand {
        what: "be inspected",
        script: &with_data_script(SCRIPT),
        arguments: &arguments,
        input: None,
        limit: SCRIPT_TIMEOUT,
    };
    Ok(HostInspection::parse(&ssh.run(host, &command).await?))
}

/// The peers whose port accepts no connection from `source` on this host, each with the system's reason.
pub(crate) async fn unreachable_peers<'a>(
    ssh: &Ssh,
    hosts: &'a Hosts,
    host: &Host,
    source: Ipv4Addr,
) -> Result<Vec<(&'a Host, String)>, Error> {
    let other_hosts = || hosts.hosts().iter().filter(|other| *other != host);
    let arguments: Vec<String> =
        [source.to_string()].into_iter().chain(other_hosts().map(|other| other.node.peer.to_string())).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let command = RemoteCommand {
        what: "probe its peers",
        script: CONNECT,
        arguments: &arguments,
        input: None,
        limit: SCRIPT_TIMEOUT,
    };
    let output = ssh.run(host, &command).await?;

    // The script prints `ADDRESS REASON` for each connection that failed.
    let parse_failure = |line: &str| {
        let (address, reason) = line.split_once(' ')?;
        let address: SocketAddrV4 = address.parse().ok()?;
        Some((other_hosts().find(|other| other.node.peer == address)?, reason.to_owned()))
    };
    Ok(output.lines().filter_map(parse_failure).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_report_by_key() {
        let text =
            "Welcome\nproblem=a=b\nproblem=c\x1b\nclient=2001:db8::1\nlisten=0.0.0.0\nfirewall=ufw\nwarnings=no\n";
        let expected = HostInspection {
            problems: vec!["a=b".to_owned(), "c".to_owned()],
            firewalls: vec!["ufw".to_owned()],
            listen: Some(Ipv4Addr::UNSPECIFIED),
            ..HostInspection::default()
        };
        assert_eq!(HostInspection::parse(text), expected);
    }
}
