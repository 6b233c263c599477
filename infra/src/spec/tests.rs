//! Tests the parsing, rendering and error messages of cluster.yaml.

use proptest::prelude::*;

use super::*;
use crate::topology::{LocalSpec, LocalZoneSpec, Ports};
use crate::{hosts, network};

fn parse_local(text: &str) -> Topology {
    match parse(text).expect("good") {
        Specification::Local(topology) => topology,
        other => panic!("a local cluster was meant, not {other:?}"),
    }
}

fn parse_aws(text: &str) -> Network {
    match parse(text).expect("good") {
        Specification::Aws(network) => *network,
        other => panic!("a cluster on AWS was meant, not {other:?}"),
    }
}

fn parse_hosts(text: &str) -> Hosts {
    match parse(text).expect("good") {
        Specification::Hosts(hosts) => *hosts,
        other => panic!("machines were meant, not {other:?}"),
    }
}

fn format_parse_errors(text: &str) -> String {
    parse(text).expect_err("must be refused").to_string()
}

#[test]
fn certificate_settings_are_validated_and_survive_rendering() {
    let api = "api_certificate: {cert_file: /tls/api.pem, key_file: /tls/api.key}";
    let hosts = "provider: hosts\nreplicas: 1\naccept_zone_outage: true\nzones: [{name: a, hosts: [10.0.0.1]}]";
    for base in [api.to_owned(), format!("{hosts}\n{api}"), "provider: aws".to_owned()] {
        let rendered = render(&parse(&format!("{base}\ncertificate_days: 90")).expect("valid"));
        assert!(rendered.contains("certificate_days: 90") && rendered.contains("/tls/api.key") == base.contains(api));
        assert_eq!(render(&parse(&rendered).expect("valid")), rendered);
    }
    for (text, fix) in [
        ("certificate_days: 7".to_owned(), "use 60 to 1825"),
        (api.replace("/tls/", ""), "use an absolute path"),
        (format!("provider: aws\n{api}"), "set certificate"),
    ] {
        assert!(parse(&text).expect_err("invalid").to_string().contains(fix), "{text}");
    }
}

#[test]
fn an_empty_file_is_the_default() {
    for text in ["", "---\n", "# nothing\n", "ports:\n"] {
        assert_eq!(parse_local(text).draft(), &LocalSpec::default(), "{text:?}");
    }
}

#[test]
fn every_provider_takes_a_storage_engine() {
    let on_hosts = "provider: hosts\nreplicas: 1\naccept_zone_outage: true\nzones: [{name: a, hosts: [10.0.0.1]}]";
    for start in ["provider: local", "provider: aws", on_hosts] {
        let with = |engine: &str| format!("{start}\nengine: {engine}\n");
        let fjall = parse(&with("fjall")).expect("good");
        assert_eq!(parse(&with("sled")), parse(start));
        assert_ne!(parse(start).as_ref(), Ok(&fjall));
        assert!(render(&fjall).replace('"', "").contains("\nengine: fjall "), "{start}");
        assert!(format_parse_errors(&with("rocksdb")).contains("there are sled and fjall"));
        assert!(format_parse_errors(&with("terraform")).contains("--engine terraform"));
    }
}

#[test]
fn zones_accept_short_and_long_form() {
    let topology = parse_local("cluster: dev\nnodes_per_zone: 2\nzones:\n- x\n- name: y\n- {name: z, nodes: 3}\n");
    let names: Vec<&str> = topology.nodes().iter().map(|node| node.name.as_str()).collect();
    assert_eq!(names, ["x1", "x2", "y1", "y2", "z1", "z2", "z3"]);
}

#[test]
fn reports_all_errors_with_line_numbers() {
    let text = "\
cluster: dev
replica: 3
zones:
  - name: a
    node: 1
  - name: a
  - nodes: 1
ports:
  api: 80
  peer: many
partitions: -4
provider: gcp
";
    insta::assert_snapshot!(format_parse_errors(text), @r#"
    8 problems
    line 2     replica        unknown key; did you mean replicas?
    line 5     zones[0].node  unknown key; did you mean nodes?
    line 6     zones[1].name  zone a is named twice; give each zone its own name
    line 7     zones[2]       the zone has no name; add name:
    line 9     ports.api      port 80 is below 1024 and needs root privileges; choose one between 1024 and 65535
    line 10    ports.peer     "many" is not a whole number
    line 11    partitions     -4 is not a whole number in range
    line 12    provider       unknown provider gcp; valid providers: local, hosts and aws
    "#);
}

#[test]
fn invalid_yaml_reports_its_line() {
    insta::assert_snapshot!(format_parse_errors("zones: [a\nreplicas: 3\n"), @r"
    1 problem
    line 2       did not find expected ',' or ']' at line 2 column 9, while parsing a flow sequence at line 1 column 8
    ");
    insta::assert_snapshot!(format_parse_errors("- a\n- b\n"), @r"
    1 problem
    (not set)    a list is not a mapping; keys: cluster, provider, zones, nodes_per_zone, replicas, partitions, engine, ports, accept_zone_outage, certificate_days, api_certificate, node_settings, tokens, version
    ");
    insta::assert_snapshot!(format_parse_errors("replicas: 3\nreplicas: 4\n"), @r"
    1 problem
    line 2       replicas is already set on line 1; use only one of them
    ");
}

#[test]
fn parses_minimal_aws_spec() {
    assert_eq!(parse_aws("provider: aws\n").draft(), &network::NetworkSpec::default());
    let draft = parse_aws("provider: aws\nregion: eu-west-1\nnodes_per_zone: 2\n").draft().clone();
    let zones: Vec<_> = draft.zones.iter().map(|zone| (zone.name.as_str(), zone.nodes)).collect();
    assert_eq!(zones, [("eu-west-1a", 2), ("eu-west-1b", 2), ("eu-west-1c", 2)]);
}

#[test]
fn parses_full_aws_spec() {
    let network = parse_aws(
        "\
provider: aws
project: shop
environment: prod
region: eu-central-1
account: '012345678901'
vpc_cidr: 10.8.0.0/20
zones:
- eu-central-1a
- {name: eu-central-1b, nodes: 2, private_cidr: 10.8.4.0/23, public_cidr: 10.8.8.0/24}
- name: eu-central-1c
instance_type: m7g.large
image: ami-0123456789abcdef0
client_cidrs: [203.0.113.0/24, 198.51.100.0/24]
rules:
- group: nodes
  ports: 9200
  peer: monitoring
  description: second exporter
certificate:
domain: kv.example.com
",
    );
    let zones: Vec<String> =
        network.zones().iter().map(|zone| format!("{} {} {}", zone.name, zone.private, zone.public)).collect();
    insta::assert_snapshot!(zones.join("\n"), @r"
    eu-central-1a 10.8.0.0/23 10.8.6.0/23
    eu-central-1b 10.8.4.0/23 10.8.8.0/24
    eu-central-1c 10.8.2.0/23 10.8.10.0/23
    ");
    let nodes: Vec<String> = network.nodes().iter().map(|node| format!("{} {}", node.name, node.address)).collect();
    assert_eq!(nodes, ["a1 10.8.0.11", "b1 10.8.4.11", "b2 10.8.4.12", "c1 10.8.2.11"]);
    assert_eq!((network.domain().as_str(), network.extra_rules().len()), ("kv.example.com", 1));
}

#[test]
fn reports_all_aws_errors_with_line_numbers() {
    insta::assert_snapshot!(format_parse_errors("\
provider: aws
cluster: mine
projct: shop
region: us-east-1
vpc_cidr: 10.0.0.1/16
zones:
- us-east-1a
- name: eu-west-1b
- nodes: 2
- [x]
ports:
  peer: none
client_cidrs:
- 10.0.0.0/33
- 7
rules:
- group: nodes
  port: 22
  peer: 0.0.0.0/0
- group: knots
  direction: through
  protocol: sctp
  ports: 9-8
  peer: everyone
  description: 'ü'
accept_zone_outage: perhaps
flow_log_days: 31
"), @r#"
    19 problems
    line 2     cluster               this key belongs to another provider; a cluster in AWS takes its name from project and environment
    line 3     projct                unknown key; did you mean project?
    line 5     vpc_cidr              10.0.0.1/16 has host bits set; 10.0.0.0/16 is the block that holds it
    line 8     zones[1].name         "eu-west-1b" is not a zone of us-east-1; for example us-east-1b
    line 9     zones[2]              the zone has no name; add name:
    line 10    zones[3]              a list is not a mapping; keys: name, nodes, private_cidr, public_cidr, private_subnet, public_subnet, addresses
    line 12    ports.peer            "none" is not a whole number
    line 14    client_cidrs[0]       "10.0.0.0/33" is not an IPv4 CIDR block; for example 10.0.0.0/16
    line 15    client_cidrs[1]       "7" is not an IPv4 CIDR block; for example 10.0.0.0/16
    line 17    rules[0]              the rule has no ports, no description; all four keys are required
    line 18    rules[0].port         unknown key; did you mean ports?
    line 20    rules[1].group        unknown security group "knots"; nodes, lb or monitoring
    line 21    rules[1].direction    "through" is not a direction; in or out
    line 22    rules[1].protocol     "sctp" is not a supported protocol; tcp, udp or icmp
    line 23    rules[1].ports        "9-8" is not a port or a range of ports; for example 9200 or 9200-9300
    line 24    rules[1].peer         "everyone" is neither a security group nor a CIDR block; use nodes, lb, monitoring, a group ID (sg-…), or a block without host bits such as 10.1.0.0/16
    line 25    rules[1].description  AWS does not allow 'ü' in a description; 1 to 255 letters, digits, spaces and ._-:/()#,@[]+=&;{}!$*
    line 26    accept_zone_outage    a text is not true or false
    line 27    flow_log_days         CloudWatch does not support a retention of 31 days; the nearest supported value is 30
    "#);
}

#[test]
fn parses_denied_traffic_and_waivers() {
    let network = parse_aws(
        "\
provider: aws
denied:
- from: 0.0.0.0/0
  to: nodes
  ports: 22
  reason: no remote shell
- {from: lb, to: monitoring, reason: the balancer serves clients only, protocol: udp, ports: 1-65535}
- {from: 203.0.113.0/24, to: nodes, reason: a former supplier}
- {from: internet, to: '*', except: [{to: lb, ports: 8080}, {from: 8.8.8.0/24, protocol: icmp}], reason: only the API}
waivers:
- check: KV-EC2-005
  resource: instance/a1
  reason: larger until the migration is over
  until: 2026-12-31
- {check: KV-TAG-001, resource: '*', reason: renamed, until: 2027-01-31}
",
    );
    let denied: Vec<String> = network.denied().iter().map(|row| format!("{:?} {:?}", row.to, row.packets)).collect();
    insta::assert_snapshot!(denied.join("\n"), @r"
    Nodes Tcp(PortRange { from: 22, to: 22 })
    Monitoring Udp(PortRange { from: 1, to: 65535 })
    Nodes All
    Nodes All
    LoadBalancer All
    Monitoring All
    ");
    let until: Vec<String> = network.waivers().iter().map(|one| format!("{} {}", one.check, one.until)).collect();
    assert_eq!(until, ["KV-EC2-005 2026-12-31", "KV-TAG-001 2027-01-31"]);
    let again = parse_aws(&render(&Specification::Aws(Box::new(network.clone()))));
    assert_eq!((again.denied(), again.waivers()), (network.denied(), network.waivers()));
}

#[test]
fn reports_all_denied_and_waiver_errors() {
    insta::assert_snapshot!(format_parse_errors("\
provider: aws
denied:
- from: 0.0.0.0/0
  to: nodes
  port: 22
- from: lb
  to: knots
  reason: x
- 7
waivers:
- check: sg-4
  until: 2026-02-30
  resource: '*'
  reason: renamed
- check: KV-TAG-001
"), @r#"
    7 problems
    line 3     denied[0]         the row has no reason; these keys have no default
    line 5     denied[0].port    unknown key; did you mean ports?
    line 7     denied[1].to      unknown security group "knots"; nodes, lb or monitoring
    line 9     denied[2]         a number is not a mapping; keys: from, to, protocol, ports, except, reason
    line 11    waivers[0].check  "sg-4" is not the id of a check; for example KV-SG-004
    line 12    waivers[0].until  "2026-02-30" is not a date; for example 2026-12-31
    line 15    waivers[1]        the waiver has no resource, no reason, no until; these keys have no default
    "#);
    insta::assert_snapshot!(format_parse_errors("\
provider: aws
denied:
- {from: 0.0.0.0/0, to: nodes, ports: 22, reason: no remote shell}
- from: 203.0.113.0/24
  to: lb
  reason: a former supplier
"), @r#"
    1 problem
    line 4     denied[1]  rule "REST from clients" of group lb allows this traffic; narrow the rule or the denied row
    "#);
}

#[test]
fn key_of_another_provider_gets_a_hint() {
    insta::assert_snapshot!(format_parse_errors("cluster: dev\nvpc_cidr: 10.0.0.0/16\n"), @r"
    1 problem
    line 2     vpc_cidr  this key belongs to another provider; for a cluster on AWS add provider: aws
    ");
    insta::assert_snapshot!(format_parse_errors("cluster: dev\nprovider: aws\n"), @r"
    1 problem
    line 1     cluster  this key belongs to another provider; a cluster in AWS takes its name from project and environment
    ");
}

#[test]
fn hosts_accept_short_and_long_form() {
    let hosts = parse_hosts(
        "\
provider: hosts
cluster: prod
zones:
- name: a
  hosts:
  - 10.0.1.11
  - address: 10.0.1.12
    name: spare
    ssh_host: spare.example.com
    ssh_port: 2222
- {name: b, hosts: [10.0.2.11]}
- {name: c, hosts: [10.0.3.11]}
ssh:
  user: admin
  key_file: ~/.ssh/prod
  host_keys: known
client_cidrs: [10.0.0.0/8]
",
    );
    let reported =
        |host: &hosts::Host| format!("{} {}@{}:{}", host.node.name, host.ssh_user, host.ssh_host, host.ssh_port);
    insta::assert_snapshot!(hosts.hosts().iter().map(reported).collect::<Vec<_>>().join("\n"), @r"
    a1 admin@10.0.1.11:22
    spare admin@spare.example.com:2222
    b1 admin@10.0.2.11:22
    c1 admin@10.0.3.11:22
    ");
    assert_eq!((hosts.key_file(), hosts.host_keys()), (Some("~/.ssh/prod"), hosts::HostKeyPolicy::Known));
}

#[test]
fn a_host_overrides_the_settings_of_its_cluster() {
    let text = "\
provider: hosts
zones:
- {name: a, hosts: [10.0.1.11]}
- {name: b, hosts: [{address: 10.0.2.11, ssh_jump: none, listen_address: 0.0.0.0}]}
- {name: c, hosts: [{address: 10.0.3.11, ssh_jump: other, own_volume: false}]}
ssh: {jump: 'me@gate:2222'}
own_volume: true
firewall: false
node_exporter: false
";
    let hosts = parse_hosts(text);
    let reported = |host: &hosts::Host| {
        let jump = hosts.jump(host).map(|jump| jump.to_string());
        format!("{jump:?} {:?} {:?}", hosts.listen_address(host), hosts.own_volume(host))
    };
    insta::assert_snapshot!(hosts.hosts().iter().map(reported).collect::<Vec<_>>().join("\n"), @r#"
    Some("me@gate:2222") None Some(true)
    None Some(0.0.0.0) Some(true)
    Some("other") None Some(false)
    "#);
    let specification = Specification::Hosts(Box::new(hosts));
    assert_eq!(parse(&render(&specification)), Ok(specification));
    let wrong = format_parse_errors(&text.replace("0.0.0.0", "127.0.0.1").replace("other", "-oProxyCommand=x"));
    assert!(wrong.contains("line 4     zones[1].hosts[0].listen_address"), "{wrong}");
    assert!(wrong.contains("line 5     zones[2].hosts[0].ssh_jump"), "{wrong}");
}

#[test]
fn firewall_and_data_settings_of_hosts_are_checked_and_survive_rendering() {
    let text = "\
provider: hosts
zones: [{name: a, hosts: [10.0.1.11, 10.0.1.12, {address: 10.0.1.13, data_dir: /mnt/fast}]}]
accept_zone_outage: true
data_dir: /srv/kvnode
firewall_scope: own-ports
firewall_more_rules:
- {what: web, protocol: tcp, port: 443, from: [0.0.0.0/0, '::/0']}
- {what: voice, protocol: udp, port: 5000-5010, from: [10.0.0.7]}
";
    let hosts = parse_hosts(text);
    let directories: Vec<String> = hosts.hosts().iter().filter_map(|host| hosts.data_dir(host)).collect();
    assert_eq!(directories, ["/srv/kvnode", "/srv/kvnode", "/mnt/fast"]);
    let specification = Specification::Hosts(Box::new(hosts));
    assert_eq!(parse(&render(&specification)), Ok(specification));

    for (right, wrong, path) in [
        ("/mnt/fast", "'/mnt/{{ x }}'", "zones[0].hosts[2].data_dir"),
        ("/srv/kvnode", "/", "data_dir"),
        ("own-ports", "ours", "firewall_scope"),
        ("web", "'a\" accept'", "firewall_more_rules[0].what"),
        ("udp", "sctp", "firewall_more_rules[1].protocol"),
        ("5000-5010", "5010-5000", "firewall_more_rules[1].port"),
        ("10.0.0.7", "office", "firewall_more_rules[1].from[0]"),
        (", from: [10.0.0.7]", "", "the rule has no from"),
    ] {
        let errors = format_parse_errors(&text.replace(right, wrong));
        assert!(errors.starts_with("1 problem") && errors.contains(path), "{errors}");
    }
}

#[test]
fn reports_all_hosts_errors_with_line_numbers() {
    insta::assert_snapshot!(format_parse_errors("\
provider: hosts
region: us-east-1
zones:
- name: a
  hosts:
  - 10.0.1.11
  - name: a2
  - adress: 10.0.1.13
- name: b
- hosts: 10.0.2.11
ssh:
  keyfile: id
  port: 0
client_cidrs:
- 10.0.0.0/33
"), @r#"
    10 problems
    line 2     region                    this key belongs to another provider; list existing machines by zone: write hosts: below each zone
    line 7     zones[0].hosts[1]         the host has no address; add address:
    line 8     zones[0].hosts[2].adress  unknown key; did you mean address?
    line 8     zones[0].hosts[2]         the host has no address; add address:
    line 9     zones[1]                  the zone has no hosts; both are needed
    line 10    zones[2]                  the zone has no name; both are needed
    line 10    zones[2].hosts            a text is not a list; write one address per line: - 10.0.0.11
    line 12    ssh.keyfile               unknown key; did you mean key_file?
    line 13    ssh.port                  0 is no port; ssh listens on 22 unless told otherwise
    line 15    client_cidrs[0]           "10.0.0.0/33" is not an IPv4 CIDR block; for example 10.0.0.0/16
    "#);
    insta::assert_snapshot!(format_parse_errors("cluster: dev\nssh:\n  user: me\n"), @r"
    1 problem
    line 2     ssh  this key belongs to another provider; for machines that exist write provider: hosts
    ");
    insta::assert_snapshot!(format_parse_errors("provider: hosts\n"), @r"
    1 problem
    (not set)  zones  there are no machines; name zones, and the machines of each: kvctl cluster init --provider hosts writes an example
    ");
}

#[test]
fn renders_commented_hosts_example() {
    let draft = hosts::HostsSpec::example(&LocalSpec::default().zones);
    let hosts = Hosts::parse(draft).expect("possible");
    insta::assert_snapshot!(render(&Specification::Hosts(Box::new(hosts))), @r#"
    # A kvstore cluster on existing machines. Check it: kvctl cluster plan -f cluster.yaml
    cluster: "hosts"                    # names its state directory and its context
    provider: hosts                     # reached by ssh, set up by Ansible
    zones:                              # failure domains; replicas of a key go to different zones
      - name: "a"
        hosts:                          # the address that nodes and clients use
          - "192.0.2.11"
      - name: "b"
        hosts:                          # the address that nodes and clients use
          - "192.0.2.12"
      - name: "c"
        hosts:                          # the address that nodes and clients use
          - "192.0.2.13"
    #     - address: "192.0.2.99"       # optional settings of one host:
    #       name: "archive"             # default: zone and position, for example a1
    #       ssh_host: "db9.example"     # this host's own ssh name; also ssh_port, ssh_user, ssh_jump
    #       listen_address: "10.0.0.9"  # its own address, if NAT translates the one above
    ssh:
      user: "root"                      # root, or a user with passwordless sudo
      port: 22
    # key_file: "~/.ssh/id_ed25519"     # default: the keys that ssh finds
    # jump: "me@bastion.example"        # ssh goes through it; it is not a node
      host_keys: "accept-new"           # accept-new: remembered at first contact; known: must be known before
    replicas: 3                         # copies of each key; a quorum is more than half of them
    partitions: 256                     # a power of two; cannot be changed later
    # engine: "fjall"                   # storage engine of new nodes; default: sled
    ports:
      api: 8080                         # REST over TLS (TCP)
      peer: 7946                        # node to node, mutual TLS (TCP)
      gossip: 7947                      # membership (UDP)
    accept_zone_outage: false           # true allows a layout that cannot survive a zone loss
    client_cidrs:                       # who may reach the API; the nodes always may
      - "10.0.0.0/8"
      - "172.16.0.0/12"
      - "192.168.0.0/16"
    monitoring_cidrs: []                # who may read the host metrics (TCP 9100)
    # data_dir: "/srv/kvnode"           # default: /var/lib/kvnode/data
    # own_volume: true                  # never start without the volume of the data
    # firewall: false                   # false installs no nftables rules
    # firewall_scope: "own-ports"       # own-ports guards only ours; host, the default, closes all others
    # firewall_more_rules:              # who may reach the hosts' other services
    #   - {what: web, protocol: tcp, port: 443, from: [0.0.0.0/0]}
    # node_exporter: false              # false installs no exporter of host metrics
    "#);
}

#[test]
fn renders_commented_aws_default() {
    let network = Network::parse(network::NetworkSpec::default()).expect("can be built");
    insta::assert_snapshot!(render(&Specification::Aws(Box::new(network))), @r#"
    # A kvstore cluster on AWS. Check it: kvctl cluster plan -f cluster.yaml
    provider: aws
    project: "kvstore"                  # resource names start with PROJECT-ENVIRONMENT
    environment: "dev"
    region: "us-east-1"
    # profile: "work"                   # AWS profile; default: from the environment
    # account: "123456789012"           # refuse to work in any other AWS account
    # deletion_protection: true         # true refuses to take the cluster down, on any machine
    # share_secrets: false              # false keeps the CA key and the admin token out of AWS
    vpc_cidr: "10.0.0.0/16"             # address range of the VPC
    zones:                              # failure domains; the replicas of a key go to different zones
      # to resize, edit `nodes` below; it overrides `nodes_per_zone`
      - name: "us-east-1a"
        nodes: 1
        private_cidr: "10.0.0.0/19"     # nodes
        public_cidr: "10.0.96.0/19"     # NAT gateway, load balancer
      - name: "us-east-1b"
        nodes: 1
        private_cidr: "10.0.32.0/19"    # nodes
        public_cidr: "10.0.128.0/19"    # NAT gateway, load balancer
      - name: "us-east-1c"
        nodes: 1
        private_cidr: "10.0.64.0/19"    # nodes
        public_cidr: "10.0.160.0/19"    # NAT gateway, load balancer
    replicas: 3                         # replicas of each key; a quorum is a majority of them
    partitions: 256                     # a power of two; cannot be changed later
    # engine: "fjall"                   # storage engine for new nodes; default: sled
    ports:
      api: 8080                         # REST API over TLS (TCP), also on the load balancer
      peer: 7946                        # node to node, mutual TLS (TCP)
      gossip: 7947                      # gossip (UDP)
    accept_zone_outage: false           # true allows a layout that cannot survive a zone loss
    instance_type: "m6i.large"
    # an AMI ID or a public SSM parameter; changing it replaces the instances one at a time
    image: "/aws/service/ami-amazon-linux-latest/al2023-ami-kernel-default-x86_64"
    volume_gib: 100                     # data volume of each node; can grow but not shrink
    # backups: "daily"                  # or hourly, or off; they go to a bucket that `down` keeps
    # backup_days: 14                   # retention of the backups; the latest never expires
    # alerts: "ops@example.com"         # email address or SNS topic ARN for alarms
    # prometheus: "./prometheus"        # a Linux binary, which two nodes run
    client_cidrs:                       # addresses that may connect to the load balancer
      - "0.0.0.0/0"
    rules: []                           # extra rules for the security groups nodes, lb and monitoring, for example:
    #   - group: nodes
    #     ports: 9200-9300              # defaults: protocol tcp, direction in
    #     peer: monitoring              # a security group or a CIDR block
    #     description: a second exporter
    denied: []                          # traffic that no rule may allow, for example:
    #   - from: 0.0.0.0/0               # a CIDR block or a security group
    #     to: nodes                     # nodes, lb or monitoring
    #     ports: 22                     # TCP by default; omit to deny all traffic
    #     reason: no remote shell
    waivers: []                         # findings of kvctl verify that are accepted until a given date
    flow_log_days: 30                   # retention of VPC flow logs
    tls_policy: "ELBSecurityPolicy-TLS13-1-2-2021-06"
    # certificate: "acm"                # request one from ACM, or give an ARN; default: kvctl issues one
    # domain: "kv.example.com"          # DNS name that clients use
    # hosted_zone: "Z0123456789"        # Route 53 zone in which to create that name
    # nat: "single"                     # default: one NAT gateway per zone
    # load_balancer: "internal"         # default: internet-facing
    # client_port: 443                  # port of the load balancer; default: ports.api
    # kms_key: "arn:aws:kms:us-east-1:123456789012:key/ID"  # KMS key for new volumes
    # permissions_boundary: "arn:aws:iam::123456789012:policy/NAME"  # permissions boundary for the IAM roles
    # instance_profile: "NAME"          # existing instance profile for the nodes
    # flow_log_role: "NAME"             # existing IAM role for flow logs
    "#);
}

proptest! {
    #[test]
    fn local_spec_round_trips(
        names in proptest::collection::btree_set("[a-z0-9]{1,5}", 1..=6),
        nodes in 1..=5_u8, replicas in 1..=1_u8, power in 0..=12_u32, api in 1024..2000_u16, peer in 2000..9000_u16,
    ) {
        let zones = names.into_iter().map(|name| LocalZoneSpec { name, nodes }).collect();
        let draft = LocalSpec {
            cluster: "c".to_owned(), zones, replicas, partitions: 1 << power,
            ports: Ports { api, peer, gossip: 7947 }, accept_zone_outage: true, ..LocalSpec::default()
        };
        let expected = Specification::Local(Topology::parse(draft).expect("valid by construction"));
        prop_assert_eq!(parse(&render(&expected)), Ok(expected));
    }

    #[test]
    fn hosts_spec_round_trips(draft in hosts::tests::arbitrary_specs()) {
        let expected = Specification::Hosts(Box::new(Hosts::parse(draft).expect("valid by construction")));
        prop_assert_eq!(parse(&render(&expected)), Ok(expected));
    }

    #[test]
    fn aws_spec_round_trips(
        draft in network::tests::arbitrary_specs(), profile in proptest::option::of("\\PC{1,12}"), domain in proptest::bool::ANY,
    ) {
        let profile = profile.filter(|profile| !profile.trim().is_empty());
        let domain = domain.then(|| "kv.example.com".to_owned());
        let network = Network::parse(network::NetworkSpec { profile, domain, ..draft }).expect("valid by construction");
        let settled = Network::parse(network.settled_draft()).expect("still valid");
        let text = render(&Specification::Aws(Box::new(network)));
        prop_assert_eq!(parse(&text), Ok(Specification::Aws(Box::new(settled))));
    }

    #[test]
    fn parse_never_panics(text in "\\PC{0,60}", lines in proptest::collection::vec("[ -]{0,6}[a-z\\[]{0,3}:? ?[0-9a-z]{0,2}", 0..8)) {
        let _ = (parse(&text).is_ok(), parse(&lines.join("\n")).is_ok(), parse(&format!("provider: aws\n{text}")).is_ok());
    }
}

#[test]
fn an_error_is_shorter_than_the_largest_file() {
    let text = format!("tokens:\n- {{{}: 1}}\n{}", "k".repeat(1000), "- a\n".repeat(2000));
    let error = parse_tokens(&text, |_| Ok(()), |_| None).expect_err("no item is a token");
    let message = error.to_string();
    assert!(error.problems.len() > 2000 && message.len() < MAX_BYTES / 16, "{} bytes", message.len());
    assert!(message.contains(&format!("and {} more", error.problems.len() - MAX_SHOWN_PROBLEMS)), "{message}");
}
