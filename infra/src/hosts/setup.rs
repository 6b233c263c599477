//! The optional settings of a cluster on hosts: jump hosts, listening addresses, data volumes, and the parts of the
//! playbooks that can be turned off.
//!
//! They are not fields of [`HostsSpec`], because callers build that by literal and a new field would break them.

use std::collections::BTreeMap;
use std::fmt;
use std::net::Ipv4Addr;

use super::{FirewallRule, FirewallScope, HostsSpec};
use crate::topology::ValidationError;
use crate::topology::layout::validation_error;

/// The `ssh_jump` of a host that is reached directly although the cluster has a jump host.
pub(super) const NO_JUMP: &str = "none";

/// Settings as written, not yet checked. `None` is the default.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct HostsOptions {
    /// The jump host for all hosts, as `[user@]host[:port]`.
    pub jump: Option<String>,
    /// Whether nodes need a volume at their data directory. By default they do once they have had one.
    pub own_volume: Option<bool>,
    /// Whether the firewall is installed; by default it is.
    pub firewall: Option<bool>,
    /// The ports that the firewall guards; by default all of the host's.
    pub firewall_scope: Option<FirewallScope>,
    /// Rules for the hosts' other services.
    pub firewall_more_rules: Vec<FirewallRule>,
    /// The directory of each node's data.
    pub data_dir: Option<String>,
    /// Whether the file leaves `ssh.user` to the operator's ssh configuration.
    pub omits_ssh_user: bool,
    /// Whether the file leaves `ssh.port` to the operator's ssh configuration.
    pub omits_ssh_port: bool,
    /// The logins of that configuration, by ssh destination. They belong to this machine and are never written to a file.
    pub ssh_logins: BTreeMap<String, SshLogin>,
    /// Whether the node exporter is installed; by default it is.
    pub node_exporter: Option<bool>,
    /// The settings of single hosts, by address. Hosts without any are absent.
    pub hosts: BTreeMap<String, HostOverrides>,
}

/// The settings of one host. They override those of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct HostOverrides {
    /// The address to bind where NAT translates the host's address.
    pub listen_address: Option<String>,
    /// The jump host, or `none` to connect directly.
    pub ssh_jump: Option<String>,
    /// Whether the host's node needs a volume at its data directory.
    pub own_volume: Option<bool>,
    /// The directory of the node's data.
    pub data_dir: Option<String>,
}

/// The `User` and `Port` that an ssh configuration gives a destination.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SshLogin {
    pub user: Option<String>,
    pub port: Option<u16>,
}

/// A bastion through which ssh reaches a host. The user's ssh configuration supplies the missing parts.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct JumpHost {
    /// The login on the bastion.
    pub user: Option<String>,
    /// The jump host's name or IP address, without brackets.
    pub host: String,
    /// The jump host's ssh port.
    pub port: Option<u16>,
}

impl JumpHost {
    /// Parses `[user@]host[:port]`. No part can be mistaken for an option of ssh or for shell syntax.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (user, rest) = match text.split_once('@') {
            Some((user, rest)) => (Some(user), rest),
            None => (None, text),
        };
        let (host, port) = split_host_and_port(rest)?;
        let port = port.map(str::parse::<u16>).transpose().ok()?;
        let is_valid = is_safe_ssh_argument(host) && user.is_none_or(is_safe_ssh_argument) && port != Some(0);
        is_valid.then(|| Self { user: user.map(str::to_owned), host: host.to_owned(), port })
    }
}

impl fmt::Display for JumpHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let user = self.user.as_ref().map(|user| format!("{user}@")).unwrap_or_default();
        let port = self.port.map(|port| format!(":{port}")).unwrap_or_default();
        if self.host.contains(':') {
            write!(f, "{user}[{}]{port}", self.host)
        } else {
            write!(f, "{user}{}{port}", self.host)
        }
    }
}

/// Whether ssh takes this as one argument that is not an option.
pub(super) fn is_safe_ssh_argument(word: &str) -> bool {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "._-:".contains(letter);
    !word.is_empty() && !word.starts_with('-') && word.chars().all(is_plain)
}

impl HostsOptions {
    /// Reports every invalid setting.
    pub(super) fn check(&self, draft: &HostsSpec, problems: &mut Vec<ValidationError>) {
        check_jump("ssh.jump", self.jump.as_deref(), problems);
        check_data_dir("data_dir", self.data_dir.as_deref(), problems);
        for (index, rule) in self.firewall_more_rules.iter().enumerate() {
            rule.check(&format!("firewall_more_rules[{index}]"), problems);
        }

        for (path, host) in draft.hosts_with_paths() {
            let Some(overrides) = self.hosts.get(&host.address) else { continue };
            check_jump(&format!("{path}.ssh_jump"), overrides.ssh_jump.as_deref(), problems);
            check_data_dir(&format!("{path}.data_dir"), overrides.data_dir.as_deref(), problems);
            check_listen_address(&format!("{path}.listen_address"), overrides.listen_address.as_deref(), problems);
        }
    }
}

/// Checks that the setting at `key` is an absolute path of plain names. It goes into an inventory, a systemd unit and
/// shell commands, each with special characters of its own.
fn check_data_dir(key: &str, text: Option<&str>, problems: &mut Vec<ValidationError>) {
    let Some(text) = text else { return };
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
    let is_name = |part: &str| !["", ".", ".."].contains(&part) && part.chars().all(is_plain);
    let without_outer_slashes = text.strip_prefix('/').map(|rest| rest.strip_suffix('/').unwrap_or(rest));
    if !without_outer_slashes.is_some_and(|path| path.split('/').all(is_name)) {
        let reason = format!("{text:?} is not an absolute path of letters, digits and ._-");
        problems.push(validation_error(key, reason, "for example /srv/kvnode"));
    }
}

fn check_listen_address(key: &str, text: Option<&str>, problems: &mut Vec<ValidationError>) {
    let Some(text) = text else { return };
    let is_usable = |ip: Ipv4Addr| !(ip.is_loopback() || ip.is_multicast() || ip.is_broadcast());
    if !text.parse().is_ok_and(is_usable) {
        let reason = format!("{text:?} is not an IPv4 address that other hosts can be forwarded to");
        problems.push(validation_error(key, reason, "use the host's own, or 0.0.0.0"));
    }
}

/// Splits `host[:port]`, where an IPv6 host is in brackets. Returns `None` if the bracketed form is malformed.
fn split_host_and_port(text: &str) -> Option<(&str, Option<&str>)> {
    if let Some(bracketed) = text.strip_prefix('[') {
        let (host, suffix) = bracketed.split_once(']')?;
        let port = if suffix.is_empty() { None } else { Some(suffix.strip_prefix(':')?) };
        return Some((host, port));
    }
    match text.split_once(':') {
        Some((host, port)) => Some((host, Some(port))),
        None => Some((text, None)),
    }
}

fn check_jump(path: &str, text: Option<&str>, problems: &mut Vec<ValidationError>) {
    if let Some(text) = text.filter(|text| JumpHost::parse(text).is_none()) {
        let fix = "write one as [user@]host[:port]; a chain belongs in ~/.ssh/config";
        problems.push(validation_error(path, format!("{text:?} is not a jump host"), fix));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_jump_host_is_parsed_or_refused() {
        for text in ["gate", "me@gate.example:2222", "10.0.0.1:22", "me@[2001:db8::1]:22", "[2001:db8::1]"] {
            assert_eq!(JumpHost::parse(text).map(|jump| jump.to_string()).as_deref(), Some(text));
        }
        for text in ["", "-oProxyCommand=x", "a,b", "a b", "@gate", "me@", "gate:0", "gate:x", "[::1]22", "$(id)"] {
            assert_eq!(JumpHost::parse(text), None, "{text}");
        }
    }
}
