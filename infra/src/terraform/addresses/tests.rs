//! Checks the address mapping against a real Terraform plan, and every import id format.

use std::collections::BTreeMap;

use super::*;
use crate::network::{NetworkSpec, RouteSpec, RuleSpec};
use crate::plan::tests::build_desired_resources;
use crate::plan::tests::cloud_model::CloudModel;
use crate::resource::Kind;

/// The addresses that `terraform plan` creates for the default network and the test artifact.
const PLANNED_ADDRESSES: &str = include_str!("../fixtures/addresses.txt");

/// Maps each address to the model resources that use it, and whether each is importable.
fn keys_by_address(desired: &[DesiredResource]) -> BTreeMap<String, Vec<(ResourceKey, bool)>> {
    let mut mapped: BTreeMap<String, Vec<(ResourceKey, bool)>> = BTreeMap::new();
    for place in desired.iter().flat_map(terraform_addresses) {
        let importable = place.is_importable();
        mapped.entry(place.address).or_default().push((place.key, importable));
    }
    mapped
}

#[test]
fn every_address_that_terraform_plans_is_one_resource_of_the_model() {
    let desired = build_desired_resources(NetworkSpec::default());
    let mapped = keys_by_address(&desired);
    let planned = PLANNED_ADDRESSES.replace("SCRIPT_SHA256", &crate::user_data::scripts::BOOT.sha256());
    let planned: Vec<&str> = planned.lines().collect();
    let ours: Vec<&str> = mapped.keys().map(String::as_str).collect();
    assert_eq!(ours, planned);
    for (address, keys) in &mapped {
        assert_eq!(keys.len(), 1, "{address}: {keys:?}");
        let named = NOT_IMPORTED.iter().any(|(kind, _)| Some(*kind) == parse_resource_type(address));
        assert_eq!(!keys[0].1, named, "{address} is imported, or named as one that is not");
    }
    for resource in &desired {
        assert_eq!(
            terraform_addresses(resource).is_empty(),
            resource.key.kind == Kind::Certificate,
            "{}",
            resource.key
        );
    }
}

#[test]
fn addresses_are_unique_in_non_default_networks() {
    let mut one_zone = NetworkSpec { accept_zone_outage: true, replicas: 1, ..NetworkSpec::default() };
    one_zone.zones.truncate(1);
    let mut many_nodes = NetworkSpec::default();
    many_nodes.zones[0].nodes = 12;
    let given = NetworkSpec {
        certificate: Some("arn:aws:acm:us-east-1:123456789012:certificate/1".to_owned()),
        ..NetworkSpec::default()
    };
    for draft in [one_zone, many_nodes, given] {
        let desired = build_desired_resources(draft);
        let mapped = keys_by_address(&desired);
        assert!(mapped.len() > desired.len(), "roles and buckets have parts");
        assert!(mapped.values().all(|keys| keys.len() == 1), "{mapped:#?}");
    }
}

#[test]
fn extra_rules_map_to_terraform_addresses() {
    let rule = |group: &str, direction: &str, protocol: &str, ports: &str, peer: &str| RuleSpec {
        group: group.to_owned(),
        direction: direction.to_owned(),
        protocol: protocol.to_owned(),
        ports: ports.to_owned(),
        peer: peer.to_owned(),
        description: "extra".to_owned(),
    };
    let rules = vec![
        rule("nodes", "in", "tcp", "9200-9300", "monitoring"),
        rule("monitoring", "out", "udp", "514", "10.9.0.0/24"),
    ];
    let before = keys_by_address(&build_desired_resources(NetworkSpec::default()));
    let after = keys_by_address(&build_desired_resources(NetworkSpec { rules, ..NetworkSpec::default() }));
    let new: Vec<&str> = after.keys().filter(|address| !before.contains_key(*address)).map(String::as_str).collect();
    assert_eq!(
        new,
        [
            r#"module.nacls.aws_network_acl_rule.main["private/in/500"]"#,
            r#"module.nacls.aws_network_acl_rule.main["private/out/510"]"#,
            // The traffic passes through the zone's NAT gateway.
            r#"module.nacls.aws_network_acl_rule.main["public/in/512"]"#,
            r#"module.nacls.aws_network_acl_rule.main["public/out/513"]"#,
            r#"module.security_groups.aws_vpc_security_group_egress_rule.main["monitoring/out/udp/514/10.9.0.0/24"]"#,
            r#"module.security_groups.aws_vpc_security_group_ingress_rule.main["nodes/in/tcp/9200-9300/monitoring"]"#,
        ]
    );
}

#[test]
fn peering_routes_map_to_vpc_module() {
    let route = RouteSpec { destination: "172.16.0.0/12".to_owned(), target: "pcx-01234567".to_owned() };
    let before = keys_by_address(&build_desired_resources(NetworkSpec::default()));
    let after =
        keys_by_address(&build_desired_resources(NetworkSpec { routes: vec![route], ..NetworkSpec::default() }));
    let new: Vec<&str> = after.keys().filter(|address| !before.contains_key(*address)).map(String::as_str).collect();
    assert_eq!(
        new,
        [
            r#"module.vpc.aws_route.joined_private["us-east-1a/172.16.0.0/12"]"#,
            r#"module.vpc.aws_route.joined_private["us-east-1b/172.16.0.0/12"]"#,
            r#"module.vpc.aws_route.joined_private["us-east-1c/172.16.0.0/12"]"#,
            r#"module.vpc.aws_route.joined_public["172.16.0.0/12"]"#,
        ]
    );
}

/// Replaces the five-digit number of a fake id with `N`.
fn mask_id_number(word: &str) -> String {
    let digits = word.bytes().take_while(u8::is_ascii_digit).count();
    if digits == 5 { format!("N{}", &word[5..]) } else { word.to_owned() }
}

#[test]
fn import_ids_match_provider_formats() {
    let desired = build_desired_resources(NetworkSpec::default());
    let world = CloudModel::of(&desired);
    let subnets = world.observed.of(Kind::Subnet).map(|subnet| subnet.id.clone());
    let lists: AclAssociationIds = subnets.map(|subnet| (subnet.clone(), format!("aclassoc-of-{subnet}"))).collect();
    let all = resource_imports(&ResourceComparison::of(&desired, &world.observed), &lists);
    let registrations = desired.iter().filter(|one| one.key.kind == Kind::TargetRegistration).count();
    let missing_vpc_policy = 1;
    assert_eq!(all.len(), PLANNED_ADDRESSES.lines().count() - registrations - missing_vpc_policy);
    let id = |address: &str| {
        let one = all.iter().find(|one| one.address == address).unwrap_or_else(|| panic!("{address}"));
        one.id.split('-').map(mask_id_number).collect::<Vec<_>>().join("-")
    };
    for (address, desired) in [
        ("module.vpc.aws_vpc.main[0]", "vpc-N"),
        (r#"module.vpc.aws_subnet.private["us-east-1a"]"#, "subnet-N"),
        ("module.vpc.aws_route.public[0]", "route-table-N_0.0.0.0/0"),
        (r#"module.nat.aws_route.private["us-east-1b"]"#, "route-table-N_0.0.0.0/0"),
        (r#"module.vpc.aws_route_table_association.public["us-east-1c"]"#, "subnet-N/route-table-N"),
        (r#"module.nacls.aws_network_acl_rule.main["private/in/200"]"#, "network-acl-N:200:6:false"),
        (r#"module.nacls.aws_network_acl_rule.main["public/out/310"]"#, "network-acl-N:310:17:true"),
        (r#"module.nacls.aws_network_acl_association.private["us-east-1a"]"#, "aclassoc-of-subnet-N"),
        ("module.security_groups.aws_default_security_group.main[0]", "security-group-N"),
        ("module.vpc_flow.aws_iam_role.flow_logs[0]", "kvstore-dev-role-flow-logs-us-east-1"),
        ("module.vpc_flow.aws_iam_role_policy.flow_logs[0]", "kvstore-dev-role-flow-logs-us-east-1:write-flow-logs"),
        (r#"module.nodes.aws_iam_role_policy.nodes["read-secrets"]"#, "kvstore-dev-role-nodes-us-east-1:read-secrets"),
        ("module.nodes.aws_s3_bucket_public_access_block.artifacts", "kvstore-dev-artifacts-123456789012-us-east-1"),
        (r#"module.nodes.aws_ssm_parameter.secret["nodes/a1/key.pem"]"#, "/kvstore-dev/nodes/a1/key.pem"),
        (r#"module.nodes.aws_volume_attachment.data["a1"]"#, "/dev/sdf:volume-N:instance-N"),
        (r#"module.alb["main"].aws_lb_listener_rule.main["8080"]"#, "listener-rule-N"),
    ] {
        assert_eq!(id(address), desired, "{address}");
    }
}

#[test]
fn keys_are_quoted_as_hcl() {
    for (text, literal) in [
        ("a", r#""a""#),
        (r#"a"b\c"#, r#""a\"b\\c""#),
        ("${x} %{y} $z", r#""$${x} %%{y} $z""#),
        ("two\nlines", r#""two\nlines""#),
    ] {
        assert_eq!(quote_hcl(text), literal);
    }
}

#[test]
fn parses_resource_type_from_address() {
    for (address, kind) in [
        ("module.vpc.aws_vpc.main[0]", Some("aws_vpc")),
        (r#"module.alb["main.x"].aws_lb_listener.main["8080"]"#, Some("aws_lb_listener")),
        (r#"aws_subnet.a["b.module.c"]"#, Some("aws_subnet")),
        ("module", None),
    ] {
        assert_eq!(parse_resource_type(address), kind, "{address}");
    }
}
