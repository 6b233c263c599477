//! Tests network validation, its error messages, and address allocation.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;

fn network(change: impl FnOnce(&mut NetworkSpec)) -> Network {
    let mut draft = NetworkSpec::default();
    change(&mut draft);
    Network::parse(draft).expect("can be built")
}

fn validation_errors(change: impl FnOnce(&mut NetworkSpec)) -> String {
    let mut draft = NetworkSpec::default();
    change(&mut draft);
    let problems = Network::parse(draft).expect_err("must be refused");
    problems.iter().map(|one| format!("{one}; {}", one.fix)).collect::<Vec<_>>().join("\n")
}

fn set_zones(draft: &mut NetworkSpec, letters: &str) {
    draft.zones = letters.chars().map(|letter| AwsZoneSpec::new(format!("{}{letter}", draft.region))).collect();
}

fn rule(group: &str, ports: &str, peer: &str) -> RuleSpec {
    RuleSpec {
        group: group.to_owned(),
        direction: "in".to_owned(),
        protocol: "tcp".to_owned(),
        ports: ports.to_owned(),
        peer: peer.to_owned(),
        description: "more".to_owned(),
    }
}

fn format_subnet_cidrs(network: &Network) -> String {
    let lines = network.zones().iter().map(|zone| format!("{} {} {}", zone.name, zone.private, zone.public));
    lines.collect::<Vec<_>>().join("\n")
}

#[test]
fn the_default_is_the_reference_network() {
    let network = network(|_| {});
    insta::assert_snapshot!(format_subnet_cidrs(&network), @r"
    us-east-1a 10.0.0.0/19 10.0.96.0/19
    us-east-1b 10.0.32.0/19 10.0.128.0/19
    us-east-1c 10.0.64.0/19 10.0.160.0/19
    ");
    let nodes: Vec<String> =
        network.nodes().iter().map(|node| format!("{} {} {}", node.name, node.address, node.subnet_role())).collect();
    insta::assert_snapshot!(nodes.join("\n"), @r"
    a1 10.0.0.11 private-us-east-1a
    b1 10.0.32.11 private-us-east-1b
    c1 10.0.64.11 private-us-east-1c
    ");
    assert_eq!((network.cluster(), network.vpc().to_string().as_str()), ("kvstore-dev", "10.0.0.0/16"));
    assert!(network.survives_zone_loss());
}

#[test]
fn subnet_layout_is_consistent_for_any_zone_count() {
    for (letters, private, public) in [
        ("a", "10.0.0.0/17", "10.0.128.0/17"),
        ("ab", "10.0.64.0/18", "10.0.192.0/18"),
        ("abcd", "10.0.96.0/19", "10.0.224.0/19"),
        ("abcde", "10.0.64.0/20", "10.0.144.0/20"),
        ("abcdef", "10.0.80.0/20", "10.0.176.0/20"),
    ] {
        let network = network(|draft| {
            set_zones(draft, letters);
            draft.accept_zone_outage = true;
            draft.replicas = 1;
        });
        let last = network.zones().last().expect("zones");
        assert_eq!(
            (last.private.to_string().as_str(), last.public.to_string().as_str()),
            (private, public),
            "{letters}"
        );
    }
}

#[test]
fn adding_zone_keeps_explicit_subnets() {
    let mut draft = network(|_| {}).settled_draft();
    draft.zones.push(AwsZoneSpec::new("us-east-1d"));
    insta::assert_snapshot!(format_subnet_cidrs(&Network::parse(draft).expect("there is room")), @r"
    us-east-1a 10.0.0.0/19 10.0.96.0/19
    us-east-1b 10.0.32.0/19 10.0.128.0/19
    us-east-1c 10.0.64.0/19 10.0.160.0/19
    us-east-1d 10.0.192.0/19 10.0.224.0/19
    ");
}

type SpecEdit = fn(&mut NetworkSpec);

const INVALID_SPECS: [(&str, SpecEdit); 36] = [
    ("names", |d| d.project = "Shop".to_owned()),
    ("reserved", |d| d.project = "sg".to_owned()),
    ("reserved", |d| d.project = "awsome".to_owned()),
    ("hyphen", |d| d.environment = "dev-1".to_owned()),
    ("long", |d| d.project = "a-very-long-project-name".to_owned()),
    ("region", |d| d.region = "us-east".to_owned()),
    ("account", |d| d.account = Some("12".to_owned())),
    ("profile", |d| d.profile = Some(" ".to_owned())),
    ("no block", |d| d.vpc_cidr = "10.0.0.0".to_owned()),
    ("host bits", |d| d.vpc_cidr = "10.0.0.1/16".to_owned()),
    ("too large", |d| d.vpc_cidr = "10.0.0.0/8".to_owned()),
    ("reserved block", |d| d.vpc_cidr = "169.254.0.0/16".to_owned()),
    ("too small", |d| d.vpc_cidr = "10.0.0.0/26".to_owned()),
    ("outside", |d| d.zones[0].private_cidr = Some("10.1.0.0/19".to_owned())),
    ("overlap", |d| {
        d.zones[0].private_cidr = Some("10.0.0.0/18".to_owned());
        d.zones[1].public_cidr = Some("10.0.32.0/19".to_owned());
    }),
    ("small subnets", |d| {
        d.zones[0].private_cidr = Some("10.0.0.0/29".to_owned());
        d.zones[0].public_cidr = Some("10.0.1.0/28".to_owned());
    }),
    ("no room", |d| d.zones[0].private_cidr = Some("10.0.0.0/16".to_owned())),
    ("other region's zone", |d| d.zones[1].name = "b".to_owned()),
    ("local zone", |d| d.zones[1].name = "us-east-1-bos-1a".to_owned()),
    ("twice", |d| d.zones[1].name = "us-east-1a".to_owned()),
    ("no nodes", |d| d.zones[1].nodes = 0),
    ("no zones", |d| d.zones.clear()),
    ("too many zones", |d| set_zones(d, "abcdefg")),
    ("too many nodes", |d| {
        d.zones[0].private_cidr = Some("10.0.0.0/28".to_owned());
        d.zones[0].nodes = 5;
    }),
    ("quorum", |d| {
        set_zones(d, "ab");
        d.zones.iter_mut().for_each(|zone| zone.nodes = 2);
    }),
    ("ports", |d| d.ports = Ports { api: 9100, peer: 9100, gossip: 40000 }),
    ("type", |d| d.instance_type = "large".to_owned()),
    ("arm", |d| (d.instance_type, d.image) = ("m7g.large".to_owned(), "/images/x86_64".to_owned())),
    ("image", |d| d.image = "debian".to_owned()),
    ("volume", |d| d.volume_gib = 0),
    ("nobody", |d| d.client_cidrs.clear()),
    ("clients overlap", |d| d.client_cidrs.push("10.0.0.0/8".to_owned())),
    ("days", |d| d.flow_log_days = 10),
    ("tls", |d| d.tls_policy = "ELBSecurityPolicy-2016-08".to_owned()),
    ("certificate", |d| d.certificate = Some("arn:aws:acm:eu-west-1:123456789012:certificate/x".to_owned())),
    ("domain", |d| d.domain = Some("kv".to_owned())),
];

#[test]
fn invalid_specs_report_path_reason_and_fix() {
    let lines: Vec<String> =
        INVALID_SPECS.into_iter().map(|(what, change)| format!("{what}: {}", validation_errors(change))).collect();
    insta::assert_snapshot!(lines.join("\n"), @r#"
    names: project: "Shop": a project name must start with a letter and contain only a-z, 0-9 and inner '-'; for example kvstore
    reserved: project: AWS reserves names that start with sg-; choose another name, for example kvstore
    reserved: project: AWS reserves names that start with aws; choose another name, for example kvstore
    hyphen: environment: "dev-1": an environment name may contain only a-z and 0-9; for example dev
    long: project: a-very-long-project-name-dev has 28 characters; load balancer names limit it to 23; shorten it by 5
    region: region: "us-east" is not a region; for example us-east-1
    account: account: "12" is not an AWS account ID; write its 12 digits in quotes
    profile: profile: the profile name is empty; omit it to use the profile from the environment
    no block: vpc_cidr: "10.0.0.0" is not an IPv4 CIDR block; for example 10.0.0.0/16
    host bits: vpc_cidr: 10.0.0.1/16 has host bits set; 10.0.0.0/16 is the block that holds it
    too large: vpc_cidr: 10.0.0.0/8: a VPC must be between /16 and /28; for example 10.0.0.0/16
    reserved block: vpc_cidr: 169.254.0.0/16 is link-local; use a private block, for example 10.0.0.0/16
    too small: vpc_cidr: 10.0.0.0/26 has no room for all subnets of 3 zones; use a larger vpc_cidr, or set private_cidr and public_cidr for each zone
    outside: zones[0].private_cidr: 10.1.0.0/19 is outside the VPC 10.0.0.0/16; choose a block inside 10.0.0.0/16
    overlap: zones[1].public_cidr: 10.0.32.0/19 overlaps 10.0.0.0/18 (zones[0].private_cidr); subnets must not overlap; omit one of them to have it chosen automatically
    small subnets: zones[0].private_cidr: 10.0.0.0/29 is too small; a private subnet must be at least a /28; 10.0.0.0/28 for example
    zones[0].public_cidr: 10.0.1.0/28 is too small; a public subnet must be at least a /27; 10.0.1.0/27 for example
    no room: vpc_cidr: 10.0.0.0/16 has no room for all subnets of 3 zones; use a larger vpc_cidr, or set private_cidr and public_cidr for each zone
    other region's zone: zones[1].name: "b" is not a zone of us-east-1; for example us-east-1b
    local zone: zones[1].name: "us-east-1-bos-1a" is not a zone of us-east-1; for example us-east-1a
    twice: zones[1].name: zone us-east-1a is named twice; list each zone once, with all its nodes
    no nodes: zones[1].nodes: 0 nodes; a zone has 1 to 100; leave the zone out, or give it a node
    no zones: zones: found 0 zones; a cluster needs 1 to 6; use 3 zones to survive the loss of any one
    too many zones: zones: found 7 zones; a cluster needs 1 to 6; use 3 zones to survive the loss of any one
    too many nodes: zones[0].nodes: 5 nodes do not fit; 10.0.0.0/28 has room for 4 (the first 11 addresses are reserved); use fewer nodes or a larger private_cidr
    quorum: zones: losing one zone would leave 1 of 3 replicas, but a quorum needs 2; use 3 zones and 3 replicas, or accept the risk with accept_zone_outage: true (--accept-zone-outage)
    ports: ports.peer: port 9100 is also the API port; both use TCP on the same address; choose different ports
    ports.gossip: port 40000 is in Linux's ephemeral port range; choose one between 1024 and 32767
    ports.api: port 9100 is used by Prometheus or the node exporter; choose another port
    ports.peer: port 9100 is used by Prometheus or the node exporter; choose another port
    type: instance_type: "large" is not an instance type; for example m6i.large
    arm: image: m7g.large has an Arm CPU, but the image /images/x86_64 is for x86_64; take /images/arm64
    image: image: "debian" is neither an AMI ID nor an SSM parameter; ami-0123456789abcdef0, or /aws/service/…
    volume: volume_gib: 0 GiB is out of range; a gp3 volume has 1 to 65536 GiB; for example 100
    nobody: client_cidrs: found 0 client CIDR blocks; 1 to 6 are allowed; use 0.0.0.0/0 to allow all clients, or merge blocks into larger ones
    clients overlap: client_cidrs[1]: 10.0.0.0/8 overlaps 0.0.0.0/0; remove the smaller block
    days: flow_log_days: CloudWatch does not support a retention of 10 days; the nearest supported value is 7
    tls: tls_policy: "ELBSecurityPolicy-2016-08" is not a policy that requires TLS 1.2 or later; for example ELBSecurityPolicy-TLS13-1-2-2021-06
    certificate: certificate: "arn:aws:acm:eu-west-1:123456789012:certificate/x" is not the ARN of a certificate in us-east-1; use arn:aws:acm:us-east-1:ACCOUNT:certificate/ID or acm, or omit it
    domain: domain: "kv" is not a host name; for example kv.example.com
    "#);
}

#[test]
fn monitoring_group_cannot_open_the_peer_port_to_the_internet() {
    let error = validation_errors(|draft| draft.rules = vec![rule("monitoring", "7946", "0.0.0.0/0")]);
    assert!(error.contains("would open the peer and gossip ports"), "{error}");
}

#[test]
fn rejects_invalid_extra_rules() {
    let lines: Vec<String> = [
        rule("nodes", "7946", "0.0.0.0/0"),
        rule("nodes", "1-65535", "0.0.0.0/1"),
        rule("nodes", "8080", "10.0.0.0/16"),
        rule("lb", "443", "10.0.0.1/8"),
        rule("lb", "443", "::/0"),
        RuleSpec { description: String::new(), ..rule("monitoring", "0", "lb") },
    ]
    .into_iter()
    .map(|rule| validation_errors(|draft| draft.rules = vec![rule]))
    .collect();
    insta::assert_snapshot!(lines.join("\n"), @r#"
    rules[0].peer: this rule would open the peer and gossip ports (7946, 7947) to 0.0.0.0/0; clients need only the API port; limit the rule to the addresses that need these ports
    rules[0].peer: this rule would open the peer and gossip ports (7946, 7947) to 0.0.0.0/1; clients need only the API port; limit the rule to the addresses that need these ports
    rules[0]: another rule already allows this traffic; remove it
    rules[0].peer: "10.0.0.1/8" is neither a security group nor a CIDR block; use nodes, lb, monitoring, a group ID (sg-…), or a block without host bits such as 10.1.0.0/16
    rules[0].peer: "::/0" is neither a security group nor a CIDR block; use nodes, lb, monitoring, a group ID (sg-…), or a block without host bits such as 10.1.0.0/16
    rules[0].ports: "0" is not a port or a range of ports; for example 9200 or 9200-9300
    rules[0].description: a description must have 1 to 255 characters, but this one has 0; 1 to 255 letters, digits, spaces and ._-:/()#,@[]+=&;{}!$*
    "#);
    let many = validation_errors(|draft| {
        draft.rules = (0..9).map(|index| rule("lb", &(443 + index).to_string(), "nodes")).collect();
    });
    insta::assert_snapshot!(many, @r"rules: 9 extra rules; network ACLs have room for 8; merge them into wider port or address ranges");
    let crowded = validation_errors(|draft| {
        let low =
            |port: i32| RuleSpec { protocol: "udp".to_owned(), ..rule("nodes", &port.to_string(), "10.0.0.0/16") };
        draft.rules = (500..508).map(low).collect();
    });
    insta::assert_snapshot!(crowded, @r"rules: the rules need 16 entries in one direction of a network ACL, which has room for 13; merge them into wider port or address ranges");
    let twice =
        validation_errors(|draft| draft.rules = vec![rule("lb", "443", "nodes"), rule("lb", "443-443", "nodes")]);
    insta::assert_snapshot!(twice, @r"rules[1]: another rule already allows this traffic; remove it");
}

#[test]
fn reports_all_errors_together() {
    insta::assert_snapshot!(validation_errors(|draft| {
        draft.project = "1".to_owned();
        draft.vpc_cidr = "10.0.0.0/30".to_owned();
        draft.replicas = 0;
        draft.rules = vec![rule("nodes", "22", "0.0.0.0/0")];
        draft.flow_log_days = 0;
    }), @r#"
    project: "1": a project name must start with a letter and contain only a-z, 0-9 and inner '-'; for example kvstore
    vpc_cidr: 10.0.0.0/30: a VPC must be between /16 and /28; for example 10.0.0.0/16
    replicas: found 0 replicas; the number must be 1 to 7; 3 is recommended
    flow_log_days: CloudWatch does not support a retention of 0 days; the nearest supported value is 1
    "#);
}

/// Generates valid specifications with varying zones, VPC sizes and node counts.
pub(crate) fn arbitrary_specs() -> impl Strategy<Value = NetworkSpec> {
    let zone = proptest::sample::subsequence(vec!['a', 'b', 'c', 'd', 'e', 'f'], 1..=6);
    (zone, 1..=4_u8, 16..=22_u8, any::<u16>(), proptest::bool::ANY).prop_map(|(letters, nodes, prefix, place, own)| {
        let mut draft = NetworkSpec { replicas: 1, accept_zone_outage: true, ..NetworkSpec::default() };
        set_zones(&mut draft, &letters.into_iter().collect::<String>());
        draft.zones.iter_mut().for_each(|zone| zone.nodes = nodes);
        let address = Ipv4Addr::from_bits(0x0a00_0000 | u32::from(place) << 8);
        draft.vpc_cidr = Ipv4Net::new(address, prefix).expect("a prefix").trunc().to_string();
        draft.certificate = own.then(|| "arn:aws:acm:us-east-1:123456789012:certificate/x".to_owned());
        draft.rules =
            if own { vec![rule("lb", "443", "monitoring"), rule("nodes", "22", "10.0.0.0/8")] } else { Vec::new() };
        draft
    })
}

proptest! {
    #[test]
    fn subnets_are_disjoint_and_contain_their_nodes(draft in arbitrary_specs()) {
        let network = Network::parse(draft).expect("valid by construction");
        let subnets: Vec<Ipv4Net> = network.zones().iter().flat_map(|zone| [zone.private, zone.public]).collect();
        for (index, subnet) in subnets.iter().enumerate() {
            prop_assert!(network.vpc().contains(subnet));
            prop_assert!(subnets[..index].iter().all(|other| !other.contains(subnet) && !subnet.contains(other)));
        }
        let addresses: BTreeSet<Ipv4Addr> = network.nodes().iter().map(|node| node.address).collect();
        prop_assert_eq!(addresses.len(), network.nodes().len());
        for node in network.nodes() {
            let zone = network.zones().iter().find(|zone| zone.name == node.zone).expect("its zone");
            prop_assert!(zone.private.contains(&node.address) && zone.private.broadcast() != node.address);
        }
    }

    #[test]
    fn allocated_subnets_round_trip(draft in arbitrary_specs()) {
        let network = Network::parse(draft).expect("valid by construction");
        let settled = Network::parse(network.settled_draft()).expect("still valid");
        prop_assert_eq!(settled.zones(), network.zones());
        prop_assert_eq!(settled.nodes(), network.nodes());
    }

    #[test]
    fn parse_never_panics(text in "\\PC{0,12}", nodes in any::<u8>(), number in any::<u32>(), prefix in 0..=40_u8) {
        let mut draft = NetworkSpec { project: text.clone(), environment: text.clone(), image: text.clone(), ..NetworkSpec::default() };
        draft.vpc_cidr = format!("{}/{prefix}", Ipv4Addr::from_bits(number));
        draft.zones[0] = AwsZoneSpec { nodes, private_cidr: Some(draft.vpc_cidr.clone()), ..AwsZoneSpec::new(text.clone()) };
        draft.region = if nodes % 2 == 0 { text.clone() } else { draft.region };
        draft.rules = vec![RuleSpec { description: text.clone(), ..rule(&text, &text, &text) }];
        draft.client_cidrs = vec![text.clone(), draft.vpc_cidr.clone()];
        draft.tls_policy = text;
        prop_assert!(Network::parse(draft).is_err());
    }
}
