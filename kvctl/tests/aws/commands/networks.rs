//! Clusters in an existing or shared VPC, and clusters without NAT gateways.
//!
//! Other workloads hold the first addresses of every subnet. The operator's printed policy is enforced.

use serde_json::json;
use testkit::run::KvctlRun;

use crate::harness::AwsTestBed;

const DOWN: &str = "cluster down --yes --delete-data";

/// Creates three private subnets behind a NAT gateway and three public ones. Returns the VPC and its network ACL.
pub(crate) fn create_existing_vpc(bed: &AwsTestBed) -> (String, String) {
    let client = bed.client();
    let vpc = client.ec2("CreateVpc", &[("CidrBlock", "10.0.0.0/16")]).value("vpcId");
    let gateway = client.ec2("CreateInternetGateway", &[]).value("internetGatewayId");
    client.ec2("AttachInternetGateway", &[("VpcId", &vpc), ("InternetGatewayId", &gateway)]).xml();
    let tables = [(); 2].map(|()| client.ec2("CreateRouteTable", &[("VpcId", &vpc)]).value("routeTableId"));
    let mut last = String::new();
    for (number, letter) in "abcabc".chars().enumerate() {
        let (cidr, zone) = (format!("10.0.{number}.0/24"), format!("us-east-1{letter}"));
        last = client
            .ec2("CreateSubnet", &[("VpcId", &vpc), ("CidrBlock", &cidr), ("AvailabilityZone", &zone)])
            .value("subnetId");
        client.ec2("AssociateRouteTable", &[("RouteTableId", &tables[number / 3]), ("SubnetId", &last)]).xml();
        for host in 4..14 {
            client
                .ec2(
                    "CreateNetworkInterface",
                    &[("SubnetId", &last), ("PrivateIpAddress", &format!("10.0.{number}.{host}"))],
                )
                .xml();
        }
    }
    let address = client.ec2("AllocateAddress", &[("Domain", "vpc")]).value("allocationId");
    let nat = client.ec2("CreateNatGateway", &[("SubnetId", &last), ("AllocationId", &address)]).value("natGatewayId");
    for (table, target) in tables.iter().zip([("NatGatewayId", nat.as_str()), ("GatewayId", &gateway)]) {
        client.ec2("CreateRoute", &[("RouteTableId", table), ("DestinationCidrBlock", "0.0.0.0/0"), target]).xml();
    }
    let acl = client
        .ec2("DescribeNetworkAcls", &[("Filter.1.Name", "vpc-id"), ("Filter.1.Value.1", &vpc)])
        .value("networkAclId");
    (vpc, acl)
}

/// Returns EC2's descriptions of all network resources, without request ids.
fn describe_networks(bed: &AwsTestBed) -> Vec<String> {
    let kinds = [
        "Vpcs",
        "Subnets",
        "RouteTables",
        "NetworkAcls",
        "SecurityGroups",
        "NetworkInterfaces",
        "VpcEndpoints",
        "FlowLogs",
    ];
    let bodies = kinds.map(|kind| bed.client().ec2(&format!("Describe{kind}"), &[]).body);
    bodies
        .iter()
        .flat_map(|body| body.split('<'))
        .filter(|part| !part.to_lowercase().starts_with("requestid>"))
        .map(str::to_owned)
        .collect()
}

/// Creates and deletes a cluster in the owner's VPC with `engine`.
pub(crate) fn check_existing_vpc(bed: &AwsTestBed, engine: &str, shared: bool, kvctl: impl Fn(&str) -> KvctlRun) {
    let (client, (vpc, acl)) = (bed.client(), create_existing_vpc(bed));
    let share = |vpc: &str| client.configure(&json!({ "shared_vpc": if shared { vpc } else { "" } }));
    let rule = [("NetworkAclId", acl.as_str()), ("RuleNumber", "90"), ("Egress", "false")];
    let deny = [
        ("Protocol", "17"),
        ("RuleAction", "deny"),
        ("CidrBlock", "0.0.0.0/0"),
        ("PortRange.From", "7947"),
        ("PortRange.To", "7947"),
    ];
    let (up, blocked) =
        (format!("cluster up -f cluster.yaml --yes --engine {engine}"), format!("inbound rule 90 of {acl}"));
    kvctl(&format!("cluster init --vpc {vpc}")).exits(0);
    let file = std::fs::read_to_string(bed.file("cluster.yaml")).expect("written by init");
    std::fs::write(bed.file("cluster.yaml"), file.replace("deletion_protection: true", "")).expect("written");
    bed.enforce_policy_parts(crate::harness::ALL_POLICY_PARTS, "-f cluster.yaml");
    let before = describe_networks(bed);

    client.ec2("CreateNetworkAclEntry", &[&rule[..], &deny].concat()).xml();
    let refused = kvctl(&up);
    assert!(refused.exits(13).stderr.contains(&blocked), "{refused}");
    client.ec2("DeleteNetworkAclEntry", &rule).xml();

    share(&vpc);
    kvctl(&up).exits(0);
    assert!(kvctl(&up).exits(0).stdout.contains("No changes"));
    check_only_cluster_resources_change(bed, engine, &kvctl);
    let verified = kvctl("verify all -o json");
    assert_eq!(verified.exits(0).stdout.contains("cannot see"), shared, "{verified}");
    share("");
    client.ec2("CreateNetworkAclEntry", &[&rule[..], &deny].concat()).xml();
    let verified = kvctl("verify nacls");
    assert!(verified.exits(10).stdout.contains("KV-OWNER-001"), "{verified}");
    client.ec2("DeleteNetworkAclEntry", &rule).xml();

    share(&vpc);
    if shared {
        // Simulate another machine, which does not know `vpc_id`.
        bed.delete_state();
    }
    kvctl(&format!("cluster down kvstore-dev --provider aws --engine {engine} --yes --delete-data")).exits(0);
    share("");
    bed.assert_nothing_denied();
    let after = describe_networks(bed);
    assert_eq!(after.iter().zip(&before).find(|(after, before)| after != before), None);
    assert_eq!(after.len(), before.len());
}

/// Checks that nodes admit only the load balancer, that a fix touches only their groups, and that the VPC cannot
/// change.
fn check_only_cluster_resources_change(bed: &AwsTestBed, engine: &str, kvctl: impl Fn(&str) -> KvctlRun) {
    let census = bed.inventory();
    let api: Vec<&String> = census.lines.iter().filter(|line| line.contains("sg-nodes in tcp 8080-")).collect();
    assert!(api.len() == 1 && api[0].contains("8080-8080 kvstore-dev-sg-lb"), "{api:?}");

    let open = [
        ("GroupId", census.id("kvstore-dev-sg-nodes")),
        ("IpPermissions.1.IpProtocol", "tcp"),
        ("IpPermissions.1.FromPort", "8080"),
        ("IpPermissions.1.ToPort", "8080"),
        ("IpPermissions.1.IpRanges.1.CidrIp", "10.0.0.0/16"),
    ];
    bed.client().ec2("AuthorizeSecurityGroupIngress", &open).xml();
    kvctl("verify sg-rules").exits(10);
    if engine == "sdk" {
        kvctl("verify all --fix --yes --undo-file undo.json").exits(0);
    } else {
        bed.client().ec2("RevokeSecurityGroupIngress", &open).xml();
    }
    assert_eq!(bed.inventory().lines, census.lines);

    std::fs::write(bed.file("moved.yaml"), "provider: aws\n").expect("written");
    let refused = kvctl("cluster up -f moved.yaml --yes --accept-outage");
    assert!(refused.exits(13).stderr.contains("cannot move from vpc-"), "{refused}");

    // The state in S3 replaces a damaged local copy before the comparison.
    std::fs::write(bed.file("state/.aws/kvstore-dev/cluster.yaml"), "provider: [").expect("written");
    let refused = kvctl("cluster up -f moved.yaml --yes --accept-outage");
    assert!(refused.exits(13).stderr.contains("cannot move from vpc-"), "{refused}");
}

/// Creates and deletes a cluster without internet access with `engine`.
pub(crate) fn check_without_internet(bed: &AwsTestBed, engine: &str, kvctl: impl Fn(&str) -> KvctlRun) {
    std::fs::write(bed.file("cluster.yaml"), "provider: aws\nnat: none\nload_balancer: internal\n").expect("written");
    bed.enforce_policy_parts(crate::harness::ALL_POLICY_PARTS, "-f cluster.yaml");
    let plan = kvctl("cluster plan -f cluster.yaml");
    assert!(plan.exits(10).stdout.contains("44 less than a NAT gateway"), "{plan}");
    kvctl(&format!("cluster up -f cluster.yaml --yes --engine {engine}")).exits(0);
    let count = |action: &str, id: &str| bed.client().ec2(action, &[]).body.matches(id).count();
    assert_eq!(count("DescribeNatGateways", "<natGatewayId>") + bed.inventory().of_kind("eip").len(), 0);
    assert_eq!(count("DescribeInternetGateways", "kvstore-dev"), 0);
    assert_eq!(count("DescribeVpcEndpoints", "<vpcEndpointId>"), 4);
    kvctl("verify all").exits(0);
    kvctl("cluster plan").exits(0);
    kvctl(DOWN).exits(0);
    assert_eq!(count("DescribeVpcs", "kvstore-dev"), 0);
    bed.assert_nothing_denied();
}

#[test]
#[ignore = "deep: aws"]
fn an_existing_or_shared_vpc_is_left_as_it_was() {
    for shared in [false, true] {
        let Some(bed) = AwsTestBed::start() else { return };
        check_existing_vpc(&bed, "sdk", shared, |line| bed.kvctl(line));
    }
}

#[test]
#[ignore = "deep: aws-commands"]
fn nat_none_uses_vpc_endpoints_instead_of_gateways() {
    let Some(bed) = AwsTestBed::start() else { return };
    check_without_internet(&bed, "sdk", |line| bed.kvctl(line));
}

#[test]
#[ignore = "deep: aws"]
fn switching_nat_mode_keeps_instances() {
    let Some(bed) = AwsTestBed::start() else { return };
    let mut censuses = Vec::new();
    for nat in ["per-zone", "none", "per-zone"] {
        std::fs::write(bed.file("cluster.yaml"), format!("provider: aws\nnat: {nat}\n")).expect("written");
        bed.kvctl("cluster up -f cluster.yaml --yes").exits(0);
        censuses.push(bed.inventory());
        assert_eq!(bed.inventory().of_kind("nat").len(), if nat == "none" { 0 } else { 3 });
    }
    let recreated = censuses[0].missing_in(&censuses[2]);
    assert!(recreated.iter().all(|name| name.contains("-nat-") || name.contains("-eip-")), "{recreated:?}");
    bed.kvctl("verify all").exits(0);
}
