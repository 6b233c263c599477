//! External resources that `cluster.yaml` refers to: Route 53 hosted zones, and security groups as rule peers.
//!
//! Results are read directly from the emulator. `terraform::compare` runs the same checks with Terraform.

use testkit::run::KILLED;

use super::run_expecting_refusal;
use crate::harness::{AwsTestBed, DOWN, UP};
use crate::proxy::{FaultEffect, FaultRule, Trigger};

pub(crate) const UP_FILE: &str = "cluster up -f cluster.yaml --yes";

/// Creates the hosted zone `example.com` and returns its id.
pub(crate) fn create_hosted_zone(bed: &AwsTestBed) -> String {
    let body = "<Name>example.com</Name><CallerReference>test</CallerReference>";
    let reply = bed.client().route53("", "CreateHostedZoneRequest", body);
    let id = reply.body.split_once("/hostedzone/").and_then(|(_, rest)| rest.split('<').next());
    id.unwrap_or_else(|| panic!("no zone: {}", reply.body)).to_owned()
}

/// Returns the zone's A records, each as `NAME TARGET`.
pub(crate) fn list_a_records(bed: &AwsTestBed, zone: &str) -> Vec<String> {
    let body = bed.client().route53(&format!("/{zone}/rrset"), "", "").body;
    let text = |record: &str, name: &str| {
        let (_, rest) = record.split_once(&format!("<{name}>"))?;
        Some(rest.split('<').next()?.trim_end_matches('.').to_owned())
    };
    let records = body.split("<ResourceRecordSet>").filter(|record| record.contains("<Type>A</Type>"));
    let format_record =
        |one| Some(format!("{} {}", text(one, "Name")?, text(one, "DNSName").or_else(|| text(one, "Value"))?));
    records.filter_map(format_record).collect()
}

/// Points `name` at a foreign address, overwriting any existing record.
fn upsert_foreign_record(bed: &AwsTestBed, zone: &str, name: &str) {
    let value = "<ResourceRecords><ResourceRecord><Value>203.0.113.7</Value></ResourceRecord></ResourceRecords>";
    let record =
        format!("<ResourceRecordSet><Name>{name}</Name><Type>A</Type><TTL>60</TTL>{value}</ResourceRecordSet>");
    let body =
        format!("<ChangeBatch><Changes><Change><Action>UPSERT</Action>{record}</Change></Changes></ChangeBatch>");
    bed.client().route53(&format!("/{zone}/rrset/"), "ChangeResourceRecordSetsRequest", &body).xml();
}

/// Creates a security group and returns its id.
pub(crate) fn create_security_group(bed: &AwsTestBed, name: &str, vpc: &str) -> String {
    let parameters = [("GroupName", name), ("GroupDescription", name), ("VpcId", vpc)];
    bed.client().ec2("CreateSecurityGroup", &parameters).value("groupId")
}

/// Returns the `cluster.yaml` lines for a domain name.
pub(crate) fn domain_yaml(name: &str, zone: &str) -> String {
    format!("domain: {name}\nhosted_zone: {zone}\n")
}

/// Returns the `cluster.yaml` lines that allow SSH from `peer`.
pub(crate) fn ssh_rule_yaml(peer: &str) -> String {
    format!("rules:\n  - group: nodes\n    ports: 22\n    peer: {peer}\n    description: bastion\n")
}

pub(crate) fn write_spec(bed: &AwsTestBed, lines: &str) {
    std::fs::write(bed.file("cluster.yaml"), format!("provider: aws\n{lines}")).expect("written");
}

/// Returns the record that points `name` at the load balancer, in the format of `records`.
pub(crate) fn load_balancer_record(bed: &AwsTestBed, name: &str) -> String {
    format!("{name} {}", bed.client().cluster_balancer().value("DNSName"))
}

#[test]
#[ignore = "deep: aws"]
fn dns_record_is_created_renamed_and_deleted() {
    let Some(bed) = AwsTestBed::start() else { return };
    let zone = create_hosted_zone(&bed);
    upsert_foreign_record(&bed, &zone, "www.example.com");
    let others = "www.example.com 203.0.113.7";
    for (lines, expected) in [
        (domain_yaml("kv.example.com", "Z0"), "no hosted zone Z0"),
        (domain_yaml("kv.example.org", &zone), "is for example.com"),
        (domain_yaml("www.example.com", &zone), "points to 203.0.113.7"),
    ] {
        write_spec(&bed, &lines);
        run_expecting_refusal(&bed, UP_FILE, Vec::new(), 13, &[expected]);
    }
    write_spec(&bed, &domain_yaml("kv.example.com", &zone));
    assert!(bed.kvctl(UP_FILE).exits(0).stdout.contains("https://kv.example.com:8080"));
    assert_eq!(list_a_records(&bed, &zone), [&load_balancer_record(&bed, "kv.example.com"), others]);
    bed.kvctl("verify all").exits(0);

    // Kill `up` after it deletes the old record, and again after it creates the new one.
    write_spec(&bed, &domain_yaml("store.example.com", &zone));
    for _ in 0..2 {
        let kill = FaultRule { actions: "POST object", when: Trigger::First(1), effect: FaultEffect::KillAfter };
        assert_eq!(bed.kvctl_with(UP_FILE, vec![kill], 0).exit, KILLED);
    }
    bed.kvctl_with(UP_FILE, Vec::new(), 0).exits(0);
    assert_eq!(list_a_records(&bed, &zone), [&load_balancer_record(&bed, "store.example.com"), others]);
    bed.kvctl(DOWN).exits(0);
    assert_eq!(list_a_records(&bed, &zone), [others]);
}

#[test]
#[ignore = "deep: aws"]
fn overwritten_dns_record_is_reported_and_kept() {
    let Some(bed) = AwsTestBed::start() else { return };
    let zone = create_hosted_zone(&bed);
    write_spec(&bed, &domain_yaml("kv.example.com", &zone));
    bed.kvctl(UP_FILE).exits(0);
    write_spec(&bed, "domain: kv.example.com\n");
    bed.kvctl(UP_FILE).exits(0);
    assert_eq!(list_a_records(&bed, &zone), [""; 0], "it goes with its key in the file");

    write_spec(&bed, &domain_yaml("kv.example.com", &zone));
    bed.kvctl(UP_FILE).exits(0);
    upsert_foreign_record(&bed, &zone, "kv.example.com");
    assert!(bed.kvctl("verify load-balancer").exits(10).stdout.contains("alias is none"));
    run_expecting_refusal(&bed, UP_FILE, Vec::new(), 13, &["that record does not belong to the cluster"]);
    bed.kvctl(DOWN).exits(0);
    assert_eq!(list_a_records(&bed, &zone), ["kv.example.com 203.0.113.7"]);
}

#[test]
#[ignore = "deep: aws"]
fn rule_with_external_peer_group_is_validated_and_verified() {
    let Some(bed) = AwsTestBed::start() else { return };
    bed.kvctl(UP).exits(0);
    let (client, census) = (bed.client(), bed.inventory());
    let (vpc, nodes) = (census.id("kvstore-dev-vpc"), census.id("kvstore-dev-sg-nodes"));
    let elsewhere = client.ec2("CreateVpc", &[("CidrBlock", "10.9.0.0/16")]).value("vpcId");
    for (peer, expected) in [
        ("sg-0123456789abcdef0".to_owned(), "there is no security group"),
        (create_security_group(&bed, "far", &elsewhere), "not in the cluster's network"),
    ] {
        write_spec(&bed, &ssh_rule_yaml(&peer));
        run_expecting_refusal(&bed, UP_FILE, Vec::new(), 13, &[expected]);
    }
    write_spec(&bed, &ssh_rule_yaml("sg-0123"));
    run_expecting_refusal(&bed, UP_FILE, Vec::new(), 2, &["neither a security group nor"]);
    let [bastion, shop] = ["bastion", "shop"].map(|name| create_security_group(&bed, name, vpc));
    write_spec(&bed, &ssh_rule_yaml(&bastion));
    bed.kvctl(UP_FILE).exits(0);
    let admitted = || client.ec2("DescribeSecurityGroups", &[("GroupId.1", nodes)]).body;
    assert!(admitted().contains(&bastion));
    bed.kvctl("cluster plan").exits(0);
    bed.kvctl("verify all").exits(0);

    for (action, peer) in [("RevokeSecurityGroupIngress", &bastion), ("AuthorizeSecurityGroupIngress", &shop)] {
        let parameters = [
            ("GroupId", nodes),
            ("IpPermissions.1.IpProtocol", "tcp"),
            ("IpPermissions.1.FromPort", "22"),
            ("IpPermissions.1.ToPort", "22"),
            ("IpPermissions.1.Groups.1.GroupId", peer),
        ];
        client.ec2(action, &parameters).xml();
    }
    let run = bed.kvctl("verify sg-rules");
    for expected in [format!("nodes needs tcp/22 from {bastion}"), "group shop may reach tcp/22".to_owned()] {
        assert!(run.exits(10).stdout.contains(&expected), "{run}");
    }
    bed.kvctl("verify sg-rules --fix --yes").exits(0);
    assert!(admitted().contains(&bastion) && !admitted().contains(&shop));
}
