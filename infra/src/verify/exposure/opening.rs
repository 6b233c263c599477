//! Finds the port ranges of one security group that public addresses can reach, and classifies them.
//!
//! Rules count together: two /1 blocks in two rules open a port like one /0, and adjacent open ports form one range.
//! Each packet belongs to the class of its own port, so one range can be several openings. IPv4 and IPv6 are evaluated
//! separately.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use ipnet::IpNet;
use packets::{ICMP, ICMP_V6, PacketSet, TCP, UDP, all_addresses};

use super::checks::{ADMINISTRATION, DATABASE, LIMITED_SOURCES, OTHER_PORT, WEB};
use super::rules::{CIDR_PEER_NAME, ParsedRule};
use super::sets::{
    ALL_PORTS, ALL_PROTOCOLS, IpFamily, NON_PUBLIC, all_traffic, port_pieces, push_merged, to_set, with_sources,
};
use crate::network::non_public_cidrs;
use crate::verify::explanation::Explanation;
use crate::verify::finding::{Severity, TrafficPart};
use crate::verify::layers::groups::RuleTraffic;
use crate::verify::layers::internet::{LARGEST_ALLOCATION, PrefixLengths, exceeds_block};

/// More sources than this are a provider's customers, so a port is as exposed as if it were open to the internet.
const PROVIDER_BLOCK: PrefixLengths = PrefixLengths { v4: 12, v6: 24 };
/// More sources than this are not one site.
const SITE_BLOCK: PrefixLengths = PrefixLengths { v4: 16, v6: 32 };

static NON_PUBLIC_BLOCKS: LazyLock<Vec<IpNet>> = LazyLock::new(non_public_cidrs);

/// TCP ports of remote administration. A witness uses the lowest open one.
const ADMINISTRATION_PORTS: [(u16, &str); 10] = [
    (22, "SSH"),
    (23, "Telnet"),
    (445, "SMB"),
    (2375, "Docker"),
    (2376, "Docker"),
    (3389, "RDP"),
    (5900, "VNC"),
    (5985, "WinRM"),
    (5986, "WinRM"),
    (10250, "kubelet"),
];

/// Default TCP ports of databases, caches and message brokers.
const DATABASE_PORTS: [(u16, &str); 21] = [
    (1433, "SQL Server"),
    (1521, "Oracle"),
    (2181, "ZooKeeper"),
    (2379, "etcd"),
    (2380, "etcd"),
    (3306, "MySQL"),
    (5432, "PostgreSQL"),
    (5439, "Redshift"),
    (5672, "AMQP"),
    (5984, "CouchDB"),
    (6379, "Redis"),
    (7687, "Neo4j"),
    (7946, "kvstore"),
    (8086, "InfluxDB"),
    (9042, "Cassandra"),
    (9092, "Kafka"),
    (9200, "Elasticsearch"),
    (9300, "Elasticsearch"),
    (11211, "Memcached"),
    (26257, "CockroachDB"),
    (27017, "MongoDB"),
];

/// A partition of all packets by the check that reports them, most severe first.
type PortClasses = [(Explanation, PacketSet); 4];

/// The classes of the well-known ports.
pub(super) static PORT_CLASSES: LazyLock<PortClasses> = LazyLock::new(|| {
    let traffic = |protocol, ports| RuleTraffic { protocols: protocol..=protocol, ports, remotes: all_addresses() };
    let administration = to_set(&ADMINISTRATION_PORTS.map(|(port, _)| traffic(TCP, port..=port)));
    let database = to_set(&DATABASE_PORTS.map(|(port, _)| traffic(TCP, port..=port)));
    // UDP 443 is HTTP/3.
    let web = [(TCP, 80..=80), (TCP, 443..=443), (UDP, 443..=443), (ICMP, ALL_PORTS), (ICMP_V6, ALL_PORTS)];
    let web = to_set(&web.map(|(protocol, ports)| traffic(protocol, ports)));
    let other = PacketSet::all().difference(&PacketSet::union_of([&administration, &database, &web]));
    [(ADMINISTRATION, administration), (DATABASE, database), (OTHER_PORT, other), (WEB, web)]
});

/// All packets to administration and database ports.
pub(super) static SERVICE_PORTS: LazyLock<PacketSet> = LazyLock::new(|| PORT_CLASSES[0].1.union(&PORT_CLASSES[1].1));

/// The packets of one check in a port range that public addresses of one family can reach.
pub(super) struct Opening<'a> {
    pub(super) check: Explanation,
    /// The whole range, which may also hold ports of other checks.
    pub(super) range: RuleTraffic,
    pub(super) family: IpFamily,
    /// The rules that open the range.
    pub(super) places: BTreeSet<&'a str>,
    packets: Vec<(Severity, PacketSet)>,
}

/// A rule's place, and its public sources in one address family.
type PublicRule<'a> = (&'a str, RuleTraffic);

/// Whether a block holds public addresses.
pub(super) fn is_public(block: &IpNet) -> bool {
    !NON_PUBLIC_BLOCKS.iter().any(|reserved| reserved.contains(block))
}

/// Returns the packets to those of the configured ports of databases that are not well-known ports.
pub(super) fn configured_database_packets(ports: &[u16]) -> PacketSet {
    let traffic =
        ports.iter().map(|&port| RuleTraffic { protocols: TCP..=TCP, ports: port..=port, remotes: all_addresses() });
    let [_administration, _database, (_, other_ports), _web] = &*PORT_CLASSES;
    to_set(&traffic.collect::<Vec<_>>()).intersection(other_ports)
}

/// Returns what the rules open to public addresses. `to_databases` is from [`configured_database_packets`].
pub(super) fn find_openings<'a>(
    rules: impl Iterator<Item = &'a ParsedRule<'a>>,
    to_databases: &PacketSet,
) -> Vec<Opening<'a>> {
    let mut classes = PORT_CLASSES.clone();
    let [_administration, (_, database_ports), (_, other_ports), _web] = &mut classes;
    *database_ports = database_ports.union(to_databases);
    *other_ports = other_ports.difference(to_databases);

    let rules: Vec<&ParsedRule<'a>> = rules.collect();
    let mut openings = Vec::new();
    for family in IpFamily::BOTH {
        let public_rules = narrow_to_public_sources(&rules, family);
        let internet_ranges = open_ranges(&public_rules, family, LARGEST_ALLOCATION);
        for range in &internet_ranges {
            openings.extend(openings_to_internet(&public_rules, range, family, &classes));
        }
        openings.extend(openings_to_limited_sources(&public_rules, &internet_ranges, family, &classes));
    }
    openings
}

/// Keeps only each rule's public sources in `family`, and drops the rules that have none.
fn narrow_to_public_sources<'a>(rules: &[&ParsedRule<'a>], family: IpFamily) -> Vec<PublicRule<'a>> {
    let mut public_rules = Vec::new();
    for rule in rules {
        let mut traffic = rule.form.clone();
        traffic.remotes.retain(|block| IpFamily::of(block.addr()) == family && is_public(block));
        if !traffic.remotes.is_empty() {
            public_rules.push((rule.place, traffic));
        }
    }
    public_rules
}

/// Splits a port range that is open to the internet into one opening for each port class in it.
fn openings_to_internet<'a>(
    rules: &[PublicRule<'a>],
    range: &RuleTraffic,
    family: IpFamily,
    classes: &PortClasses,
) -> Vec<Opening<'a>> {
    let overlapping_rules = rules.iter().filter(|(_, traffic)| traffic.overlaps_ports(range));
    let (rule_names, admitted) = public_packets(overlapping_rules);
    let admitted_in_range = admitted.intersection(&to_set([range]));

    let mut openings = Vec::new();
    for (check, class_ports) in classes {
        let admitted_in_class = admitted_in_range.intersection(class_ports);
        if !admitted_in_class.is_empty() {
            openings.push(Opening {
                check: *check,
                range: range.clone(),
                family,
                places: rule_names.clone(),
                packets: vec![(check.severity, admitted_in_class)],
            });
        }
    }
    openings
}

/// Returns the names of the rules, and the packets that they admit from public addresses.
fn public_packets<'r, 'a: 'r>(rules: impl Iterator<Item = &'r PublicRule<'a>>) -> (BTreeSet<&'a str>, PacketSet) {
    let (places, forms): (BTreeSet<&str>, Vec<&RuleTraffic>) = rules.map(|(place, form)| (*place, form)).unzip();
    (places, to_set(forms).difference(&NON_PUBLIC))
}

/// Returns the openings that only some public addresses can reach, outside `internet_ranges`. Rules with the same
/// ports share an opening, whose severity grows with the number of sources.
fn openings_to_limited_sources<'a>(
    rules: &[PublicRule<'a>],
    internet_ranges: &[RuleTraffic],
    family: IpFamily,
    classes: &PortClasses,
) -> Vec<Opening<'a>> {
    let mut by_ports: BTreeMap<String, Vec<&PublicRule<'a>>> = BTreeMap::new();
    for rule in rules {
        let (_, traffic) = rule;
        let is_open_to_internet = internet_ranges.iter().any(|range| covers(range, traffic));
        if !is_open_to_internet {
            by_ports.entry(traffic.ports_label()).or_default().push(rule);
        }
    }
    if by_ports.is_empty() {
        return Vec::new();
    }

    let severities = packets_by_severity(rules, family, classes);
    let open_to_internet = to_set(internet_ranges);
    let opening = |on_same_ports: Vec<&PublicRule<'a>>| {
        let (_, traffic) = on_same_ports.first()?;
        let range = with_sources(traffic, family.addresses());
        let (rule_names, admitted) = public_packets(on_same_ports.into_iter());
        let limited = admitted.difference(&open_to_internet);
        let packets = severities.iter().map(|(severity, ports)| (*severity, limited.intersection(ports))).collect();
        Some(Opening { check: LIMITED_SOURCES, range, family, places: rule_names, packets })
    };
    by_ports.into_values().filter_map(opening).collect()
}

/// Partitions all packets by severity, which depends on their port and on how many sources the rules admit to it.
///
/// An administration or database port is high if it has more sources than a provider's block, and medium if it has more
/// than one site's. Any other port but a web port is medium beyond a provider's block. The rest is info.
fn packets_by_severity(
    rules: &[PublicRule<'_>],
    family: IpFamily,
    classes: &PortClasses,
) -> [(Severity, PacketSet); 3] {
    let [(_, administration_ports), (_, database_ports), (_, other_ports), _web] = classes;
    let service_ports = administration_ports.union(database_ports);
    let wider_than_provider = to_set(&open_ranges(rules, family, PROVIDER_BLOCK));
    let wider_than_site = to_set(&open_ranges(rules, family, SITE_BLOCK));

    let high = wider_than_provider.intersection(&service_ports);
    let wide_service_ports = wider_than_site.intersection(&service_ports);
    let wide_other_ports = wider_than_provider.intersection(other_ports);
    let above_info = wide_other_ports.union(&wide_service_ports);
    let medium = above_info.difference(&high);
    let info = PacketSet::all().difference(&above_info);
    [(Severity::High, high), (Severity::Medium, medium), (Severity::Info, info)]
}

fn covers(outer: &RuleTraffic, inner: &RuleTraffic) -> bool {
    let holds = |protocol, port| outer.protocols.contains(protocol) && outer.ports.contains(port);
    holds(inner.protocols.start(), inner.ports.start()) && holds(inner.protocols.end(), inner.ports.end())
}

/// The longest port ranges that more public addresses can reach than a block of this size holds.
fn open_ranges(rules: &[PublicRule<'_>], family: IpFamily, size: PrefixLengths) -> Vec<RuleTraffic> {
    let is_open = |range: &RuleTraffic| {
        let covering = rules.iter().filter(|(_, form)| covers(form, range));
        let sources: Vec<IpNet> = covering.flat_map(|(_, form)| form.remotes.iter().copied()).collect();
        let admits_everyone = sources.iter().any(|block| block.prefix_len() == 0);
        admits_everyone || exceeds_block(&sources, &NON_PUBLIC_BLOCKS, size)
    };
    let everything = all_traffic(family.addresses());
    if is_open(&everything) {
        return vec![everything];
    }

    let single_protocol_rules = rules.iter().filter(|(_, form)| form.protocols != ALL_PROTOCOLS);
    let protocols: BTreeSet<u8> = single_protocol_rules.map(|(_, form)| *form.protocols.start()).collect();

    // The ports are cut wherever a rule starts or ends, so all ports of a piece have the same sources.
    let mut ranges = Vec::new();
    for protocol in protocols {
        for ports in port_pieces(rules.iter().map(|(_, form)| &form.ports)) {
            let piece = RuleTraffic { protocols: protocol..=protocol, ports, remotes: family.addresses() };
            if is_open(&piece) {
                push_merged(&mut ranges, piece);
            }
        }
    }
    ranges
}

impl Opening<'_> {
    /// The opening's packets that are also in `set`, by severity.
    pub(super) fn parts_within(&self, set: &PacketSet) -> Vec<TrafficPart> {
        let parts = self.packets.iter().map(|(severity, packets)| TrafficPart {
            check: self.check.id,
            severity: *severity,
            peer: CIDR_PEER_NAME.to_owned(),
            packets: packets.intersection(set),
        });
        parts.filter(|part| !part.packets.is_empty()).collect()
    }

    /// Names the services among `ports` that this opening is about.
    pub(super) fn services(&self, ports: &[RuleTraffic]) -> Vec<&'static str> {
        // Other ports and web ports have no service names. If `ports` also holds ports of another class, the name of
        // the class shows which of them the finding is about.
        let [_administration, _database, (_, other_ports), (_, web_ports)] = &*PORT_CLASSES;
        let name_if_mixed =
            |class: &PacketSet, name| if to_set(ports).is_subset_of(class) { Vec::new() } else { vec![name] };
        if self.check.id == OTHER_PORT.id {
            return name_if_mixed(other_ports, "other ports");
        }
        if self.check.id == WEB.id {
            return name_if_mixed(web_ports, "web or ICMP");
        }

        self.well_known_services(ports)
    }

    /// Names the administration and database services on `ports`, or only one kind if the check is about that kind.
    fn well_known_services(&self, ports: &[RuleTraffic]) -> Vec<&'static str> {
        let named_ports = if self.check.id == ADMINISTRATION.id {
            ADMINISTRATION_PORTS.to_vec()
        } else if self.check.id == DATABASE.id {
            DATABASE_PORTS.to_vec()
        } else {
            [ADMINISTRATION_PORTS.as_slice(), DATABASE_PORTS.as_slice()].concat()
        };

        let is_open = |port| ports.iter().any(|range| range.protocols.contains(&TCP) && range.ports.contains(&port));
        let mut names: Vec<&str> =
            named_ports.iter().filter(|(port, _)| is_open(*port)).map(|(_, name)| *name).collect();
        names.dedup();
        if names.is_empty() && self.check.id == DATABASE.id {
            names.push("database");
        }
        names
    }
}
