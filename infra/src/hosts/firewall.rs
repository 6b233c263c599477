//! The firewall settings of a cluster on hosts: which ports it guards, and rules for the hosts' other services.
//!
//! The playbooks write the rules. This module only checks that each value is safe in an inventory and in nftables.

use std::net::IpAddr;

use ipnet::IpNet;

use crate::topology::ValidationError;
use crate::topology::layout::validation_error;

/// The longest description of a rule. nftables limits a comment to 128 bytes.
const MAX_DESCRIPTION_BYTES: usize = 128;

/// The ports that the firewall guards.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum FirewallScope {
    /// All ports of the host: traffic that no rule allows is dropped.
    #[default]
    Host,
    /// Only the ports that have a rule.
    OwnPorts,
}

impl FirewallScope {
    /// Returns the scope's name in cluster.yaml and in an inventory.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Host => "host",
            Self::OwnPorts => "own-ports",
        }
    }
}

/// A rule for another service of the hosts, as written.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FirewallRule {
    /// The name of the service.
    pub what: String,
    pub protocol: String,
    /// A port, or a range such as `8000-8100`.
    pub port: String,
    /// The addresses and CIDR blocks that may connect.
    pub from: Vec<String>,
}

impl FirewallRule {
    /// Reports every invalid field of the rule at `path`.
    pub(super) fn check(&self, path: &str, problems: &mut Vec<ValidationError>) {
        let mut report = |key: &str, reason: String, fix: &str| {
            problems.push(validation_error(format!("{path}.{key}"), reason, fix));
        };

        let is_plain = |letter: char| letter.is_ascii_alphanumeric() || " ._-/()".contains(letter);
        if self.what.is_empty() || self.what.len() > MAX_DESCRIPTION_BYTES || !self.what.chars().all(is_plain) {
            report("what", format!("{:?} is not a plain name", self.what), "use letters, digits and spaces");
        }
        if !["tcp", "udp"].contains(&self.protocol.as_str()) {
            report("protocol", format!("{:?} is not a protocol", self.protocol), "use tcp or udp");
        }
        if !is_port_range(&self.port) {
            report("port", format!("{:?} is not a port", self.port), "for example 443, or 8000-8100");
        }
        for (index, source) in self.from.iter().enumerate() {
            if source.parse::<IpNet>().is_err() && source.parse::<IpAddr>().is_err() {
                let reason = format!("{source:?} is not an address or a CIDR block");
                report(&format!("from[{index}]"), reason, "for example 10.0.0.0/8, or 0.0.0.0/0 for everyone");
            }
        }
    }
}

fn is_port_range(text: &str) -> bool {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match (first.parse::<u16>(), last.parse::<u16>()) {
        (Ok(first), Ok(last)) => 0 < first && first <= last && !text.contains('+'),
        _ => false,
    }
}
