//! Parses the protocol and ports of a security group rule from AWS's notation.
//!
//! Ports are destination ports, or type and code for ICMP. An unparsable value gives `None`, never "all" or "nothing".
//! This module does not resolve groups.

use std::ops::RangeInclusive;

use ipnet::IpNet;

use crate::network::ProtocolPorts;
use crate::resource::{Direction, PortRange, SecurityGroupRule};
use packets::{ICMP, ICMP_V6, PacketBlock, PacketSet, TCP, UDP};

/// The traffic that a rule matches, without the local addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RuleTraffic {
    /// IANA protocol numbers.
    pub(crate) protocols: RangeInclusive<u8>,
    /// Destination ports.
    pub(crate) ports: RangeInclusive<u16>,
    /// The peer's addresses.
    pub(crate) remotes: Vec<IpNet>,
}

impl RuleTraffic {
    /// The packets of a rule with these peers; none if its protocol or ports cannot be read.
    pub(crate) fn of(rule: &SecurityGroupRule, remotes: Vec<IpNet>) -> Option<Self> {
        let protocols = parse_protocols(&rule.protocol)?;
        Some(Self { ports: parse_ports(&protocols, rule.ports)?, protocols, remotes })
    }

    /// Builds a rule's traffic from the protocol and ports of a specification row.
    pub(crate) fn of_packets(packets: ProtocolPorts, remotes: Vec<IpNet>) -> Self {
        let range = |ports: PortRange| {
            let port = |number: i32| u16::try_from(number).unwrap_or(u16::MAX);
            port(ports.from)..=port(ports.to)
        };
        let (protocols, ports) = match packets {
            ProtocolPorts::All => (0..=u8::MAX, 0..=u16::MAX),
            ProtocolPorts::Tcp(ports) => (TCP..=TCP, range(ports)),
            ProtocolPorts::Udp(ports) => (UDP..=UDP, range(ports)),
            ProtocolPorts::Icmp(message) => {
                (ICMP..=ICMP, parse_ports(&(ICMP..=ICMP), Some(message)).unwrap_or(0..=u16::MAX))
            }
        };
        Self { protocols, ports, remotes }
    }

    /// Returns the traffic as a set, with `locals` as the group's own addresses.
    pub(crate) fn packets(&self, direction: Direction, locals: &[IpNet]) -> PacketSet {
        PacketSet::of(&[self.block(direction, locals)])
    }

    /// Returns the traffic as a block, with `locals` as the group's own addresses.
    pub(crate) fn block(&self, direction: Direction, locals: &[IpNet]) -> PacketBlock {
        let (sources, destinations) = match direction {
            Direction::In => (self.remotes.clone(), locals.to_vec()),
            Direction::Out => (locals.to_vec(), self.remotes.clone()),
        };
        PacketBlock {
            protocols: self.protocols.clone(),
            destination_ports: self.ports.clone(),
            ..PacketBlock::between(sources, destinations)
        }
    }

    /// Whether both the protocols and the ports overlap.
    pub(crate) fn overlaps_ports(&self, other: &Self) -> bool {
        self.protocols.start() <= other.protocols.end()
            && other.protocols.start() <= self.protocols.end()
            && self.ports.start() <= other.ports.end()
            && other.ports.start() <= self.ports.end()
    }

    /// Parses the result of [`Self::ports_label`] for one protocol or all. The traffic has no addresses.
    pub(crate) fn from_ports_label(label: &str) -> Option<Self> {
        let (protocol, ports) = if label == "all" { ("all", "all") } else { label.split_once('/')? };
        let (first, last) = ports.split_once('-').unwrap_or((ports, ports));
        let ports: RangeInclusive<u16> =
            if ports == "all" { 0..=u16::MAX } else { first.parse().ok()?..=last.parse().ok()? };
        let protocols = parse_protocols(protocol)?;
        // All protocols are written as a bare `all`, so a label such as `all/22` is invalid.
        let has_ports_for_all_protocols = protocols.len() != 1 && label != "all";
        if ports.is_empty() || has_ports_for_all_protocols {
            return None;
        }
        Some(Self { protocols, ports, remotes: Vec::new() })
    }

    /// Identifies the protocol and ports in fingerprints, for example `tcp/7946`, `udp/all` or `all`. It never changes,
    /// because baselines store it.
    pub(crate) fn ports_label(&self) -> String {
        let first = *self.ports.start();
        let last = *self.ports.end();
        let protocol = match (*self.protocols.start(), *self.protocols.end()) {
            (0, 255) => return "all".to_owned(),
            (TCP, TCP) => "tcp".to_owned(),
            (UDP, UDP) => "udp".to_owned(),
            (ICMP, ICMP) => "icmp".to_owned(),
            (ICMP_V6, ICMP_V6) => "icmpv6".to_owned(),
            (number, _) => number.to_string(),
        };
        match (first, last) {
            (0, u16::MAX) => format!("{protocol}/all"),
            _ if first == last => format!("{protocol}/{first}"),
            _ => format!("{protocol}/{first}-{last}"),
        }
    }
}

/// Describes the protocol and ports for people, with ICMP messages by type, code and name.
impl std::fmt::Display for RuleTraffic {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let first_protocol = *self.protocols.start();
        let last_protocol = *self.protocols.end();
        let is_all_protocols = (first_protocol, last_protocol) == (0, u8::MAX);
        if first_protocol != last_protocol && !is_all_protocols {
            return write!(f, "protocols {first_protocol}-{last_protocol}");
        }
        let selects_icmp_messages = matches!(first_protocol, ICMP | ICMP_V6) && self.ports != (0..=u16::MAX);
        if !selects_icmp_messages {
            return f.write_str(&self.ports_label());
        }

        write_icmp_messages(f, first_protocol, &self.ports)
    }
}

/// Names a common ICMP message by its IANA type and code. `code` is `None` for a range of codes.
const fn icmp_name(protocol: u8, icmp_type: u8, code: Option<u8>) -> Option<&'static str> {
    Some(match (protocol, icmp_type, code) {
        (ICMP, 8, _) | (ICMP_V6, 128, _) => "ping",
        (ICMP, 0, _) | (ICMP_V6, 129, _) => "ping reply",
        (ICMP, 3, Some(4)) => "fragmentation needed",
        (ICMP, 3, _) | (ICMP_V6, 1, _) => "destination unreachable",
        (ICMP_V6, 2, _) => "packet too big",
        (ICMP, 5, _) | (ICMP_V6, 137, _) => "redirect",
        (ICMP, 11, _) | (ICMP_V6, 3, _) => "time exceeded",
        (ICMP, 12, _) | (ICMP_V6, 4, _) => "parameter problem",
        (ICMP, 13, _) => "timestamp",
        _ => return None,
    })
}

/// IANA numbers of a protocol as the cloud names it.
pub(super) fn parse_protocols(text: &str) -> Option<RangeInclusive<u8>> {
    let number = match text {
        "-1" | "all" => return Some(0..=u8::MAX),
        "tcp" => TCP,
        "udp" => UDP,
        "icmp" => ICMP,
        "icmpv6" => ICMP_V6,
        number => number.parse().ok()?,
    };
    Some(number..=number)
}

/// Parses destination ports, where -1 means any. A protocol without ports gets the full range.
pub(super) fn parse_ports(protocols: &RangeInclusive<u8>, ports: Option<PortRange>) -> Option<RangeInclusive<u16>> {
    const ALL: RangeInclusive<u16> = 0..=u16::MAX;
    let Some(PortRange { from, to }) = ports else { return Some(ALL) };
    let is_any_protocol = protocols.start() != protocols.end();
    if is_any_protocol || from == -1 {
        return Some(ALL);
    }
    match *protocols.start() {
        TCP | UDP => {
            let from = u16::try_from(from).ok()?;
            let to = u16::try_from(to).ok()?;
            (from <= to).then_some(from..=to)
        }
        ICMP | ICMP_V6 => {
            // AWS puts the ICMP type in `from` and the code in `to`. They become the high and low byte of one port.
            let kind = u8::try_from(from).ok()?;
            let with_code = |byte: u8| u16::from_be_bytes([kind, byte]);
            if to == -1 {
                return Some(with_code(0)..=with_code(u8::MAX));
            }
            let message = with_code(u8::try_from(to).ok()?);
            Some(message..=message)
        }
        _ => Some(ALL),
    }
}

/// Writes a range of ICMP messages, with their common name if they have one.
fn write_icmp_messages(f: &mut std::fmt::Formatter<'_>, protocol: u8, ports: &RangeInclusive<u16>) -> std::fmt::Result {
    f.write_str(if protocol == ICMP { "icmp " } else { "icmpv6 " })?;
    // An ICMP "port" holds the message type in its high byte and the code in its low byte.
    let [first_type, code] = ports.start().to_be_bytes();
    let [last_type, last_code] = ports.end().to_be_bytes();
    let has_all_codes = code == 0 && last_code == u8::MAX;
    if first_type != last_type {
        return if has_all_codes {
            write!(f, "types {first_type}-{last_type}")
        } else {
            write!(f, "type {first_type} code {code} to type {last_type} code {last_code}")
        };
    }

    let single_code = (code == last_code).then_some(code);
    match single_code {
        Some(code) => write!(f, "type {first_type} code {code}")?,
        None if has_all_codes => write!(f, "type {first_type}")?,
        None => write!(f, "type {first_type} codes {code}-{last_code}")?,
    }
    icmp_name(protocol, first_type, single_code).map_or(Ok(()), |name| write!(f, " ({name})"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_icmp_messages() {
        for (label, expected) in [
            ("icmp/2048", "icmp type 8 code 0 (ping)"),
            ("icmp/2048-2303", "icmp type 8 (ping)"),
            ("icmp/772", "icmp type 3 code 4 (fragmentation needed)"),
            ("icmpv6/512-767", "icmpv6 type 2 (packet too big)"),
            ("icmp/0-2047", "icmp types 0-7"),
            ("icmp/all", "icmp/all"),
            ("tcp/2048", "tcp/2048"),
        ] {
            let form = RuleTraffic::from_ports_label(label).expect("a label");
            assert_eq!((form.to_string().as_str(), form.ports_label().as_str()), (expected, label));
        }
    }

    #[test]
    fn parses_aws_protocols_and_ports() {
        for (protocol, range, expected) in [
            ("tcp", Some((7946, 7946)), Some("tcp/7946")),
            ("6", Some((1, 65535)), Some("tcp/1-65535")),
            ("tcp", None, Some("tcp/all")),
            ("17", Some((-1, -1)), Some("udp/all")),
            ("-1", Some((5, 6)), Some("all")),
            ("icmp", Some((8, -1)), Some("icmp/2048-2303")),
            ("icmp", Some((3, 4)), Some("icmp/772")),
            ("icmpv6", Some((-1, -1)), Some("icmpv6/all")),
            ("50", None, Some("50/all")),
            ("tcp", Some((9, 8)), None),
            ("tcp", Some((0, 65536)), None),
            ("icmp", Some((256, 0)), None),
            ("quic", None, None),
        ] {
            let form = parse_protocols(protocol).and_then(|protocols| {
                let ports = parse_ports(&protocols, range.map(|(from, to)| PortRange { from, to }))?;
                Some(RuleTraffic { protocols, ports, remotes: Vec::new() }.ports_label())
            });
            assert_eq!(form.as_deref(), expected, "{protocol} {range:?}");
        }
    }
}
