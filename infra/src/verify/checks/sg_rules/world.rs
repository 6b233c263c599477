//! Decides whether rules together open a port to the internet, however their sources are split.
//!
//! The sources count as the internet if they hold more public addresses than any one organisation has, ignoring
//! intended and private ones. Only IPv4 is considered: every IPv6 rule is unintended and has its own check.

use std::collections::BTreeSet;

use ipnet::IpNet;

use crate::verify::layers::groups::RuleTraffic;
use crate::verify::layers::internet::is_internet;

/// A protocol number and a port.
pub(super) type ProtocolPort = (u8, u16);

/// Returns the protocols and ports at which the extra rules admit the internet. Only boundaries need testing, because
/// unintended access can grow only where an extra rule starts or an intended one ends.
pub(super) fn open_ports(extra: &[&RuleTraffic], intended: &[RuleTraffic]) -> Vec<ProtocolPort> {
    // If all sources together do not amount to the internet, those of a single port cannot either.
    let all_sources: Vec<_> = extra.iter().flat_map(|rule| ipv4_remotes(rule)).collect();
    if !is_internet(&all_sources, &[]) {
        return Vec::new();
    }

    let after_intended = intended.iter().filter_map(|rule| rule.ports.end().checked_add(1));
    let boundary_ports: BTreeSet<u16> = extra.iter().map(|rule| *rule.ports.start()).chain(after_intended).collect();
    let after_intended = intended.iter().filter_map(|rule| rule.protocols.end().checked_add(1));
    let boundary_protocols: BTreeSet<u8> =
        extra.iter().map(|rule| *rule.protocols.start()).chain(after_intended).collect();

    let mut open = Vec::new();
    for protocol in boundary_protocols {
        let extra_for_protocol: Vec<&&RuleTraffic> =
            extra.iter().filter(|rule| rule.protocols.contains(&protocol)).collect();
        for &port in &boundary_ports {
            if is_open(&extra_for_protocol, intended, (protocol, port)) {
                open.push((protocol, port));
            }
        }
    }
    open
}

fn is_open(extra: &[&&RuleTraffic], intended: &[RuleTraffic], point: ProtocolPort) -> bool {
    let open: Vec<IpNet> =
        extra.iter().filter(|rule| covers(rule, point)).flat_map(|rule| ipv4_remotes(rule)).collect();
    let intended: Vec<IpNet> = intended.iter().filter(|rule| covers(rule, point)).flat_map(ipv4_remotes).collect();
    is_internet(&open, &intended)
}

/// Whether a rule covers this protocol and port.
pub(super) fn covers(form: &RuleTraffic, (protocol, port): ProtocolPort) -> bool {
    form.protocols.contains(&protocol) && form.ports.contains(&port)
}

fn ipv4_remotes(form: &RuleTraffic) -> impl Iterator<Item = IpNet> {
    form.remotes.iter().copied().filter(|remote| remote.addr().is_ipv4())
}

#[cfg(test)]
mod tests {
    use std::ops::RangeInclusive;

    use super::*;

    fn form(ports: RangeInclusive<u16>, blocks: &[&str]) -> RuleTraffic {
        let remotes = blocks.iter().map(|block| block.parse().expect("a block")).collect();
        RuleTraffic { protocols: 6..=6, ports, remotes }
    }

    #[test]
    fn detects_internet_split_across_rules() {
        for (extra, intended, expected) in [
            (&[(7946..=7946, "0.0.0.0/0")][..], &[][..], true),
            (&[(7946..=7946, "0.0.0.0/1"), (7946..=7946, "128.0.0.0/1")], &[], true),
            (&[(7946..=7946, "128.0.0.0/1")], &[], true),
            (&[(7946..=7946, "16.0.0.0/8")], &[], false),
            (&[(7946..=7946, "16.0.0.0/8"), (7000..=8000, "17.0.0.0/8")], &[], true),
            (&[(7946..=7946, "16.0.0.0/8"), (7947..=8000, "17.0.0.0/8")], &[], false),
            (&[(7946..=7946, "10.0.0.0/7")], &[], false),
            (&[(7946..=7946, "0.0.0.0/0")], &[(7946..=7946, "0.0.0.0/0")], false),
            (&[(7946..=7947, "0.0.0.0/0")], &[(7946..=7946, "0.0.0.0/0")], true),
        ] {
            let forms = |all: &[(RangeInclusive<u16>, &str)]| -> Vec<RuleTraffic> {
                all.iter().map(|(ports, block)| form(ports.clone(), &[block])).collect()
            };
            let (extra, intended) = (forms(extra), forms(intended));
            let all: Vec<&RuleTraffic> = extra.iter().collect();
            assert_eq!(!open_ports(&all, &intended).is_empty(), expected, "{extra:?} beside {intended:?}");
        }
    }
}
