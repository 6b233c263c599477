//! `verify sg-rules --all-groups` on an account without a cluster, and on a Terraform plan. Allow-lists are
//! also tried on a cluster.

use super::formats::sarif_errors;
use super::{deny_rule, finding_ids, parse_report};
use crate::harness::AwsTestBed;

const LIVE: &str = "verify sg-rules --all-groups --region us-east-1";
const ALLOW_LIST: &str = "denied:\n- {from: internet, to: '*', reason: only the web is public, \
    except: [{protocol: tcp, ports: 443}, {from: 8.8.8.0/24, protocol: tcp, ports: 22}]}\n";

pub(super) fn admit(bed: &AwsTestBed, group: &str, port: &str, block: &str) {
    let source = if block.contains(':') { "Ipv6Ranges.1.CidrIpv6" } else { "IpRanges.1.CidrIp" };
    let rule = [
        ("GroupId", group),
        ("IpPermissions.1.IpProtocol", "tcp"),
        ("IpPermissions.1.FromPort", port),
        ("IpPermissions.1.ToPort", port),
        (&format!("IpPermissions.1.{source}"), block),
    ];
    bed.client().ec2("AuthorizeSecurityGroupIngress", &rule).xml();
}

/// Creates a group that opens SSH, and an interface with a public address that uses it. Returns the ids of
/// the subnet's route table, which has no route to the internet yet, and of the internet gateway.
fn create_public_ssh_group(bed: &AwsTestBed) -> (String, String) {
    let client = bed.client();
    let vpc = client.ec2("CreateVpc", &[("CidrBlock", "10.9.0.0/16")]).value("vpcId");
    let subnet = client.ec2("CreateSubnet", &[("VpcId", &vpc), ("CidrBlock", "10.9.1.0/24")]).value("subnetId");
    let gateway = client.ec2("CreateInternetGateway", &[]).value("internetGatewayId");
    client.ec2("AttachInternetGateway", &[("InternetGatewayId", &gateway), ("VpcId", &vpc)]).xml();
    let table = client.ec2("CreateRouteTable", &[("VpcId", &vpc)]).value("routeTableId");
    client.ec2("AssociateRouteTable", &[("RouteTableId", &table), ("SubnetId", &subnet)]).xml();
    let named = [("GroupName", "bastion"), ("GroupDescription", "bastion"), ("VpcId", vpc.as_str())];
    let group = client.ec2("CreateSecurityGroup", &named).value("groupId");
    for half in ["0.0.0.0/1", "128.0.0.0/1"] {
        admit(bed, &group, "22", half);
    }
    // EC2 lists the interface of a managed service only on request.
    let managed = [("SubnetId", subnet.as_str()), ("SecurityGroupId.1", &group), ("Description", "managed")];
    let interface = client.ec2("CreateNetworkInterface", &managed);
    let address = client.ec2("AllocateAddress", &[("Domain", "vpc")]).value("allocationId");
    let interface = interface.value("networkInterfaceId");
    client.ec2("AssociateAddress", &[("AllocationId", &address), ("NetworkInterfaceId", &interface)]).xml();
    (table, gateway)
}

#[test]
fn an_account_without_a_cluster_is_checked() {
    let Some(bed) = AwsTestBed::start() else { return };
    bed.kvctl(LIVE).exits(0);
    let (table, gateway) = create_public_ssh_group(&bed);
    let check = |rules, exit| parse_report(bed.kvctl_with(&format!("{LIVE} -o json"), rules, 0).exits(exit));

    let stopped = check(Vec::new(), 10);
    assert_eq!(finding_ids(&stopped), ["KV-OPEN-001"]);
    assert!(bed.proxy.changes().is_empty());
    let finding = &stopped["findings"][0];
    assert_eq!((&finding["severity"], finding["because"].as_array().map(Vec::len)), (&"high".into(), Some(2)));
    assert_eq!(finding["witness"]["stopped_by"], table.as_str(), "{finding}");

    let route = [("RouteTableId", table.as_str()), ("DestinationCidrBlock", "0.0.0.0/0"), ("GatewayId", &gateway)];
    bed.client().ec2("CreateRoute", &route).xml();
    assert_eq!(check(Vec::new(), 10)["findings"][0]["witness"]["arrives"], true);

    let without_acls = check(vec![deny_rule("DescribeNetworkAcls", "UnauthorizedOperation")], 10);
    assert!(without_acls["findings"][0]["witness"].get("arrives").is_none(), "{without_acls}");
    assert_eq!(
        finding_ids(&check(vec![deny_rule("DescribeSecurityGroupRules", "UnauthorizedOperation")], 11)),
        ["KV-OPEN-007?"]
    );
}

#[test]
fn a_plan_is_checked_with_waivers_baselines_and_sarif() {
    let Some(bed) = AwsTestBed::start() else { return };
    let fixture = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/examples/plan.json");
    std::fs::copy(fixture, bed.file("plan.json")).expect("copied");
    let run = |more: &str| bed.kvctl(&format!("verify sg-rules --all-groups --from terraform-plan plan.json {more}"));

    let sarif = run("-o sarif --write-baseline known.json").exits(10).stdout.clone();
    assert_eq!(sarif_errors(&sarif), "");
    assert!(sarif.contains("\"uri\": \"plan.json\"") && sarif.contains("aws_security_group_rule.ssh_behind_an_acl"));
    // The plan has unknown values, which no baseline accepts.
    run("--baseline known.json").exits(11);

    let policy = "denied:\n- {from: 10.0.0.0/8, to: aws_security_group.harmless, ports: 22, reason: use SSM}\n\
        waivers:\n- {check: KV-OPEN-001, resource: aws_security_group.ssh_in_halves, reason: moving, until: 2999-01-01}\n";
    std::fs::write(bed.file("policy.yaml"), policy).expect("written");
    let report = parse_report(run("-f policy.yaml -o json").exits(10));
    assert!(finding_ids(&report).contains(&"KV-OPEN-006".to_owned()), "{report}");
    let accepted = report["findings"].as_array().into_iter().flatten().filter(|one| one.get("accepted").is_some());
    let accepted: Vec<_> = accepted.map(|one| &one["fingerprint"]).collect();
    assert_eq!(accepted, ["KV-OPEN-001/aws_security_group.ssh_in_halves/tcp/22"]);
    assert_eq!(bed.proxy.calls().len(), 0, "a plan needs no account");

    bed.kvctl("verify nacls --all-groups").exits(2);
    bed.kvctl("verify sg-rules --all-groups --from terraform-state plan.json").exits(2);
}

#[test]
#[ignore = "deep: aws-commands"]
fn an_allow_list_applies_to_an_account_and_to_a_cluster() {
    let Some(bed) = AwsTestBed::start() else { return };
    let write = |more: &str| {
        std::fs::write(
            bed.file("cluster.yaml"),
            format!("provider: aws\nload_balancer: internal\nclient_cidrs: [10.0.0.0/8]\n{ALLOW_LIST}{more}"),
        )
        .expect("written");
    };
    write("rules: [{group: nodes, ports: 9000, peer: 8.8.8.0/24, description: exporter}]\n");
    let refused = bed.kvctl("cluster up -f cluster.yaml --yes");
    assert!(refused.exits(2).stderr.contains("of group nodes allows this traffic"), "{refused}");
    write("");
    bed.kvctl("cluster up -f cluster.yaml --yes").exits(0);
    std::fs::write(bed.file("policy.yaml"), ALLOW_LIST).expect("written");
    let account = format!("{LIVE} -f policy.yaml");
    // The cluster's list comes from its saved specification.
    let cluster = "verify sg-rules";
    let count_denied_rules = |line: &str, exit| -> usize {
        let report = parse_report(bed.kvctl(&format!("{line} -o json")).exits(exit));
        let findings = report["findings"].as_array().expect("findings").iter();
        let denied =
            findings.filter(|one| one["status"] == "fail" && one.to_string().contains("only the web is public"));
        denied.map(|one| one["because"].as_array().expect("rules").len()).sum()
    };
    assert_eq!(count_denied_rules(cluster, 0), 0);

    let group = bed.inventory().id("kvstore-dev-sg-lb").to_owned();
    for (port, block) in [("443", "0.0.0.0/0"), ("443", "::/0"), ("22", "8.8.8.8/32"), ("5432", "10.9.0.0/16")] {
        admit(&bed, &group, port, block);
    }
    // For the cluster these rules are still drift.
    assert_eq!([count_denied_rules(&account, 0), count_denied_rules(cluster, 10)], [0, 0]);
    for (port, block) in [("80", "0.0.0.0/0"), ("22", "8.8.8.0/23"), ("23", "8.8.8.0/24"), ("22", "2600::/64")] {
        admit(&bed, &group, port, block);
    }
    assert_eq!([count_denied_rules(&account, 10), count_denied_rules(cluster, 10)], [4, 4]);
}

/// Creates a public network load balancer that forwards PostgreSQL to a private address. The group at that address
/// admits only `source`. A second VPC has the same address, in a group that admits the whole VPC.
fn create_database_behind_balancer(bed: &AwsTestBed, source: &str) {
    let client = bed.client();
    let [(vpc, subnets), _] = [("db", source), ("elsewhere", "10.9.0.0/16")].map(|(name, source)| {
        let vpc = client.ec2("CreateVpc", &[("CidrBlock", "10.9.0.0/16")]).value("vpcId");
        let subnets = [("10.9.1.0/24", "us-east-1a"), ("10.9.2.0/24", "us-east-1b")].map(|(block, zone)| {
            let subnet = [("VpcId", vpc.as_str()), ("CidrBlock", block), ("AvailabilityZone", zone)];
            client.ec2("CreateSubnet", &subnet).value("subnetId")
        });
        let named = [("GroupName", name), ("GroupDescription", name), ("VpcId", vpc.as_str())];
        let group = client.ec2("CreateSecurityGroup", &named).value("groupId");
        admit(bed, &group, "5432", source);
        let interface =
            [("SubnetId", subnets[0].as_str()), ("SecurityGroupId.1", &group), ("PrivateIpAddress", "10.9.1.77")];
        client.ec2("CreateNetworkInterface", &interface).xml();
        (vpc, subnets)
    });

    let gateway = client.ec2("CreateInternetGateway", &[]).value("internetGatewayId");
    client.ec2("AttachInternetGateway", &[("InternetGatewayId", &gateway), ("VpcId", &vpc)]).xml();
    let table = client.ec2("CreateRouteTable", &[("VpcId", &vpc)]).value("routeTableId");
    client.ec2("AssociateRouteTable", &[("RouteTableId", &table), ("SubnetId", &subnets[0])]).xml();
    let route = [("RouteTableId", table.as_str()), ("DestinationCidrBlock", "0.0.0.0/0"), ("GatewayId", &gateway)];
    client.ec2("CreateRoute", &route).xml();

    let balancer =
        [("Name", "front"), ("Type", "network"), ("Subnets.member.1", &subnets[0]), ("Subnets.member.2", &subnets[1])];
    let balancer = client.elb("CreateLoadBalancer", &balancer).value("LoadBalancerArn");
    let targets = [("Name", "db"), ("Protocol", "TCP"), ("Port", "5432"), ("VpcId", &vpc), ("TargetType", "ip")];
    let targets = client.elb("CreateTargetGroup", &targets).value("TargetGroupArn");
    let target =
        [("TargetGroupArn", targets.as_str()), ("Targets.member.1.Id", "10.9.1.77"), ("Targets.member.1.Port", "5432")];
    client.elb("RegisterTargets", &target).xml();
    let listener = [
        ("LoadBalancerArn", balancer.as_str()),
        ("Protocol", "TCP"),
        ("Port", "15432"),
        ("DefaultActions.member.1.Type", "forward"),
        ("DefaultActions.member.1.TargetGroupArn", &targets),
    ];
    client.elb("CreateListener", &listener).xml();
}

#[test]
fn database_behind_a_public_network_load_balancer_is_found_in_an_account() {
    let Some(bed) = AwsTestBed::start() else { return };
    let denying = |action| bed.kvctl_with(LIVE, vec![deny_rule(action, "AccessDenied")], 0);
    let without_balancer = denying("DescribeLoadBalancers");
    assert!(without_balancer.exits(0).stderr.contains("DescribeLoadBalancers was denied"), "{without_balancer}");

    create_database_behind_balancer(&bed, "10.9.0.0/16");
    let report = parse_report(bed.kvctl_with(&format!("{LIVE} -o json"), Vec::new(), 0).exits(10));
    assert_eq!(finding_ids(&report), ["KV-OPEN-002"]);
    let finding = &report["findings"][0];
    assert_eq!((&finding["resource"]["name"], &finding["severity"]), (&"db".into(), &"critical".into()));
    assert!(finding["summary"].to_string().contains("through the listener front:15432"), "{finding}");

    for action in [
        "DescribeLoadBalancers",
        "DescribeListeners",
        "DescribeTargetGroups",
        "DescribeTargetGroupAttributes",
        "DescribeTargetHealth",
        "DescribeNetworkInterfaces",
    ] {
        assert!(denying(action).exits(11).stdout.contains(action), "{action}");
    }

    bed.clear();
    create_database_behind_balancer(&bed, "10.8.0.0/16");
    bed.kvctl_with(LIVE, Vec::new(), 0).exits(0);
}

#[test]
fn unknown_severity_counts_as_the_worst() {
    let Some(bed) = AwsTestBed::start() else { return };
    let unused = bed.client().ec2("CreateSecurityGroup", &[("GroupName", "unused"), ("GroupDescription", "unused")]);
    admit(&bed, &unused.value("groupId"), "5432", "0.0.0.0/0");

    let line = format!("{LIVE} --fail-on critical");
    bed.kvctl(&line).exits(0);
    let denied = || vec![deny_rule("DescribeNetworkInterfaces", "UnauthorizedOperation")];
    let unknown = bed.kvctl_with(&line, denied(), 0);
    assert!(unknown.exits(11).stderr.contains("1 finding may be critical"), "{unknown}");

    let policy = "waivers: [{check: KV-OPEN-002, resource: unused, reason: reviewed, until: 2999-01-01}]";
    std::fs::write(bed.file("policy.yaml"), policy).expect("written");
    bed.kvctl_with(&format!("{line} -f policy.yaml"), denied(), 0).exits(0);
}
