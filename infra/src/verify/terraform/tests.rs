//! Reads a real plan and state of a two-zone reference network (Terraform 1.11, AWS provider 5.100), and small cases.
//! The fixtures were trimmed, and the instances' groups, which the emulator does not report, were filled in.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::{ReadError, TerraformReading, read};
use crate::network::{Network, NetworkSpec};
use crate::plan::tests::build_desired_resources;
use crate::plan::{FieldDifference, Plan, PlanStep, StepAction};
use crate::resource::{DesiredResource, Kind, MANAGED_BY, Reference, Spec};
use crate::verify::render::{ReportSource, VerifyDocument};
use crate::verify::snapshot::{AccountVisibility, Snapshot, SnapshotSource};

const PLAN: &str = include_str!("fixtures/plan.json");
const STATE: &str = include_str!("fixtures/state.json");

fn draft() -> NetworkSpec {
    let mut draft = NetworkSpec { accept_zone_outage: true, replicas: 1, ..NetworkSpec::default() };
    draft.zones.truncate(2);
    for (zone, (private, public)) in
        draft.zones.iter_mut().zip([("10.0.0.0/19", "10.0.96.0/19"), ("10.0.32.0/19", "10.0.128.0/19")])
    {
        (zone.private_cidr, zone.public_cidr) = (Some(private.to_owned()), Some(public.to_owned()));
    }
    draft
}

fn network() -> Network {
    Network::parse(draft()).expect("can be built")
}

fn read_terraform_json(text: &str) -> TerraformReading {
    read(text, &network()).expect("reads")
}

/// Returns the desired resources, tagged as managed by Terraform.
fn desired_by_terraform() -> Vec<DesiredResource> {
    let mut desired = build_desired_resources(draft());
    // The fixtures come from modules of their own, which upload no boot script.
    desired.retain(|resource| !matches!(&resource.spec, Spec::Object(object) if object.is_support_file()));
    for resource in &mut desired {
        if let Some(manager) = resource.tags.get_mut(MANAGED_BY) {
            "terraform".clone_into(manager);
        }
    }
    desired
}

/// Returns one line per planned step. Rule tags are ignored, because inline rules and the older rule type have none.
fn drift_lines(reading: &TerraformReading) -> Vec<String> {
    let plan = Plan::between(&desired_by_terraform(), &reading.snapshot.observed);
    let line = |step: &PlanStep| match &step.action {
        StepAction::Update { changes, .. } => {
            let tags =
                |one: &&FieldDifference| step.key.kind == Kind::SecurityGroupRule && one.field.starts_with("tag ");
            let changes = changes.iter().filter(|one| !tags(one));
            let changes: Vec<String> = changes.map(|one| format!("{} {} -> {}", one.field, one.from, one.to)).collect();
            (!changes.is_empty()).then(|| format!("update {}: {}", step.key, changes.join("; ")))
        }
        StepAction::Create { .. } => Some(format!("create {}", step.key)),
        StepAction::Await { .. } => Some(format!("await {}", step.key)),
        StepAction::Delete { found } => Some(format!("delete {} {}", step.key, found.id)),
    };
    plan.steps.iter().filter_map(line).collect()
}

/// Changes the values of a resource of a document.
fn edit(document: &mut Value, address: &str, change: &dyn Fn(&mut Value)) {
    match document {
        Value::Object(all) => {
            if all.get("address").and_then(Value::as_str) == Some(address) && all.contains_key("values") {
                change(all.get_mut("values").expect("values"));
            }
            all.values_mut().for_each(|one| edit(one, address, change));
        }
        Value::Array(all) => all.iter_mut().for_each(|one| edit(one, address, change)),
        _ => {}
    }
}

fn read_with_edit(text: &str, address: &str, change: impl Fn(&mut Value)) -> TerraformReading {
    let mut document: Value = serde_json::from_str(text).expect("JSON");
    edit(&mut document, address, &change);
    read_terraform_json(&document.to_string())
}

#[test]
fn reference_state_has_no_drift() {
    let reading = read_terraform_json(STATE);
    assert_eq!(drift_lines(&reading), Vec::<String>::new());
    assert_eq!(reading.snapshot.observed.unseen, []);
    assert_eq!(reading.notes, Vec::<String>::new());
    assert_eq!(reading.snapshot.source, SnapshotSource::TerraformState);
    assert_eq!(reading.snapshot.account().as_deref(), Some("123456789012"));
    assert_eq!(reading.snapshot.artifact_sha256(), Some("ab".repeat(32)));
}

#[test]
fn cluster_report_hides_sensitive_numbers_in_every_form() {
    let (group_rule, acl_rule) =
        ("aws_vpc_security_group_ingress_rule.api", r#"aws_network_acl_rule.private["in/400"]"#);
    for (address, sensitive, secrets) in [
        (group_rule, json!({"from_port": 47110, "to_port": 47115}), &["4711"][..]),
        (group_rule, json!({"ip_protocol": "icmp", "from_port": 13, "to_port": -1}), &["type 13", "timestamp", "3328"]),
        (acl_rule, json!({"to_port": 47110}), &["4711"]),
    ] {
        let mut state: Value = serde_json::from_str(STATE).expect("JSON");
        let resources = state["values"]["root_module"]["resources"].as_array_mut().expect("resources");
        let rule = resources.iter_mut().find(|one| one["address"] == address).expect("the rule");
        for (name, value) in sensitive.as_object().expect("an object") {
            rule["values"][name] = value.clone();
            rule["sensitive_values"][name] = value.is_number().into();
        }
        let (state, topics) = (state.to_string(), crate::verify::checks().map(|check| check.topic).collect());
        let snapshot = read_terraform_json(&state).snapshot;
        let report = crate::verify::verify(&network(), &desired_by_terraform(), &snapshot, &topics);
        let mut document =
            VerifyDocument::new(report, "dev".to_owned(), ReportSource::TerraformState, String::new(), 0);
        let plain = json!(document.findings).to_string();
        document.redact(&super::sensitive_strings(&state).expect("reads"));
        let redacted = json!(document.findings).to_string();
        for secret in secrets {
            assert!(plain.contains(secret) && !redacted.contains(secret), "{secret}: {redacted}");
        }
    }
}

#[test]
fn reference_plan_has_no_known_drift() {
    let reading = read_terraform_json(PLAN);
    assert_eq!(drift_lines(&reading), Vec::<String>::new());
    let unseen: Vec<&str> = reading.snapshot.observed.unseen.iter().map(|one| one.reason.as_str()).collect();
    assert_eq!(unseen, ["known only after the apply: aws_acm_certificate.lb.domain_name"]);
    assert_eq!(reading.notes, Vec::<String>::new());
    assert_eq!(reading.snapshot.source, SnapshotSource::TerraformPlan);
    assert_eq!(reading.snapshot.taken, "2026-01-01T00:00:00Z");
    assert_eq!(reading.snapshot.account().as_deref(), Some("123456789012"));
}

#[test]
fn terraform_snapshot_round_trips() {
    for text in [PLAN, STATE] {
        let snapshot = read_terraform_json(text).snapshot;
        assert_eq!(Snapshot::load(&snapshot.save(AccountVisibility::Shown)).expect("loads"), snapshot);
    }
}

#[test]
fn a_plan_and_a_state_have_the_same_resources() {
    let keys = |text: &str| -> BTreeSet<(Kind, String)> {
        let found = read_terraform_json(text).snapshot.observed.found;
        found.into_iter().map(|one| (one.kind(), one.name)).filter(|(_, name)| !name.is_empty()).collect()
    };
    assert_eq!(keys(PLAN), keys(STATE));
}

#[test]
fn every_change_of_a_state_is_a_difference() {
    for (address, name, value, expected) in [
        ("aws_vpc.main", "enable_dns_hostnames", json!(false), "update vpc/main: dns hostnames no -> yes"),
        (
            "aws_subnet.public[\"us-east-1a\"]",
            "map_public_ip_on_launch",
            json!(true),
            "update subnet/public-us-east-1a: public addresses yes -> no",
        ),
        (
            "aws_cloudwatch_log_group.flow",
            "retention_in_days",
            json!(0),
            "update log-group/flow-logs: retention days none -> 30",
        ),
        (
            "aws_s3_bucket_public_access_block.artifacts",
            "block_public_acls",
            json!(false),
            "update bucket/artifacts: private no -> yes",
        ),
        (
            "aws_lb.main",
            "drop_invalid_header_fields",
            json!(false),
            "update load-balancer/main: drop invalid headers no -> yes",
        ),
        (
            "aws_lb_target_group.nodes",
            "deregistration_delay",
            json!("300"),
            "update target-group/nodes: deregistration delay 300 -> 35",
        ),
        (
            "module.machine[\"a1\"].aws_instance.this",
            "metadata_options",
            json!([{ "http_tokens": "optional" }]),
            "update instance/a1: metadata tokens required no -> yes",
        ),
        (
            "module.machine[\"a1\"].aws_instance.this",
            "instance_state",
            json!("stopped"),
            "update instance/a1: running no -> yes",
        ),
    ] {
        let reading = read_with_edit(STATE, address, |values| values[name] = value.clone());
        assert_eq!(drift_lines(&reading), [expected], "{address}.{name}");
    }
}

#[test]
fn inline_only_rule_is_reported() {
    let rule = json!({
        "protocol": "tcp", "from_port": 22, "to_port": 22, "cidr_blocks": ["0.0.0.0/0"],
        "ipv6_cidr_blocks": ["::/0"], "prefix_list_ids": ["pl-1"], "security_groups": ["sg-9"], "self": false,
    });
    for group in ["aws_security_group.nodes", "aws_default_security_group.default"] {
        let reading = read_with_edit(STATE, group, |values| {
            let mut all = values["ingress"].as_array().cloned().unwrap_or_default();
            all.push(rule.clone());
            values["ingress"] = all.into();
        });
        let lines = drift_lines(&reading);
        let peers: Vec<&str> = lines
            .iter()
            .filter(|line| line.starts_with("delete security-group-rule/"))
            .filter_map(|line| line.rsplit_once("/in/tcp/22-22/"))
            .map(|(_, peer)| peer)
            .collect();
        assert_eq!(BTreeSet::from_iter(peers), ["0.0.0.0/0", "::/0", "pl-1", "sg-9"].into());
    }
}

#[test]
fn inline_copy_of_deleted_rule_is_ignored() {
    let rule = json!({
        "protocol": "tcp", "from_port": 22, "to_port": 22, "cidr_blocks": ["10.0.0.0/16"],
        "ipv6_cidr_blocks": [], "prefix_list_ids": [], "security_groups": [], "self": false,
    });
    let mut document: Value = serde_json::from_str(PLAN).expect("JSON");
    edit(&mut document, "aws_security_group.nodes", &|values| values["ingress"] = json!([rule]));
    assert_eq!(drift_lines(&read_terraform_json(&document.to_string())).len(), 1, "it stays");
    document["resource_changes"] = json!([{
        "address": "aws_vpc_security_group_ingress_rule.ssh", "mode": "managed",
        "type": "aws_vpc_security_group_ingress_rule", "name": "ssh",
        "change": { "actions": ["delete"], "before": {
            "security_group_id": "aws_security_group.nodes", "cidr_ipv4": "10.0.0.0/16", "ip_protocol": "tcp",
            "from_port": 22, "to_port": 22, "id": "sgr-1", "security_group_rule_id": "sgr-1",
        } },
    }]);
    assert_eq!(drift_lines(&read_terraform_json(&document.to_string())), Vec::<String>::new(), "it leaves");
}

#[test]
fn unsupported_resources_get_a_note() {
    let mut document: Value = serde_json::from_str(STATE).expect("JSON");
    let resources = document["values"]["root_module"]["resources"].as_array_mut().expect("resources");
    let vpc = resources.iter().find(|one| one["type"] == "aws_vpc").map(|one| one["values"]["id"].clone());
    let more = |kind: &str, values: Value| json!({ "address": format!("{kind}.x"), "mode": "managed", "type": kind, "name": "x", "values": values });
    resources.push(more("aws_ec2_transit_gateway", json!({})));
    resources.push(more("aws_security_group", json!({ "id": "sg-9", "vpc_id": vpc, "description": "d" })));
    resources.push(more(
        "aws_subnet",
        json!({
            "id": "subnet-9", "vpc_id": "vpc-9", "cidr_block": "10.9.0.0/24", "availability_zone": "us-east-1a",
        }),
    ));
    resources.push(more("random_id", json!({})));
    let reading = read_terraform_json(&document.to_string());
    assert_eq!(
        reading.notes,
        [
            "aws_ec2_transit_gateway.x: resources of this type are not checked",
            "sg-9: this security group is in the cluster's VPC but does not belong to the cluster",
        ]
    );
    assert_eq!(drift_lines(&reading), Vec::<String>::new());
}

#[test]
fn unresolvable_reference_is_reported_as_unreadable() {
    let mut document: Value = serde_json::from_str(PLAN).expect("JSON");
    let resources = document["configuration"]["root_module"]["resources"].as_array_mut().expect("resources");
    for resource in resources.iter_mut().filter(|one| one["address"] == "aws_vpc_security_group_ingress_rule.peer") {
        resource["expressions"]["security_group_id"] = json!({ "references": ["local.group"] });
    }
    let unseen = read_terraform_json(&document.to_string()).snapshot.observed.unseen;
    let rules = unseen.iter().find(|one| one.kinds == [Kind::SecurityGroupRule]).expect("unseen");
    assert_eq!(
        rules.reason,
        "known only after the apply: aws_vpc_security_group_ingress_rule.peer[\"tcp\"].security_group_id, \
         aws_vpc_security_group_ingress_rule.peer[\"udp\"].security_group_id"
    );
}

/// Resolves a table association's subnet in a plan with two subnets, optionally in a module. `?` means uncertain.
fn resolve_subnet(configuration: &Value, modules: bool) -> Option<String> {
    let subnet = |key: &str| {
        let address = format!("aws_subnet.s[{key:?}]");
        let values = json!({ "cidr_block": "10.0.0.0/24", "vpc_id": "vpc-1", "availability_zone": "z" });
        let address = if modules { format!("module.net.{address}") } else { address };
        json!({ "address": address, "mode": "managed", "type": "aws_subnet", "name": "s", "index": key, "values": values })
    };
    let association = json!({
        "address": "aws_route_table_association.x[\"a\"]", "mode": "managed", "type": "aws_route_table_association",
        "name": "x", "index": "a", "values": { "route_table_id": "rtb-1" },
    });
    let subnets = json!([subnet("a"), subnet("b")]);
    let root = if modules {
        json!({ "resources": [association], "child_modules": [{ "address": "module.net", "resources": subnets }] })
    } else {
        json!({ "resources": [association, subnets[0], subnets[1]] })
    };
    let document = json!({
        "format_version": "1.2", "planned_values": { "root_module": root },
        "configuration": { "root_module": configuration },
    });
    let document = super::TerraformJson::parse(&document.to_string()).expect("parses");
    let resolver = super::references::ReferenceResolver::new(&document);
    let item = document.items.iter().find(|item| item.name == "x").expect("it is there");
    let targets = resolver.targets(item, &["subnet_id"], &["aws_subnet"])?;
    let mut items = targets.items.iter().map(|at| document.items[*at].address.as_str());
    match (items.next(), items.next(), targets.is_uncertain) {
        (Some(one), None, false) => Some(one.to_owned()),
        _ => Some("?".to_owned()),
    }
}

#[test]
fn resolves_only_unambiguous_references() {
    let x = |references: &[&str], for_each: Value| {
        let subnet =
            if references.is_empty() { json!({}) } else { json!({ "subnet_id": { "references": references } }) };
        json!({ "resources": [{
            "address": "aws_route_table_association.x", "mode": "managed", "type": "aws_route_table_association",
            "name": "x", "expressions": subnet, "for_each_expression": for_each,
        }] })
    };
    let a = Some("aws_subnet.s[\"a\"]");
    for (references, for_each, expected) in [
        (&["aws_subnet.s[\"a\"].id", "aws_subnet.s[\"a\"]", "aws_subnet.s"][..], json!({}), a),
        (&["aws_subnet.s", "each.key"], json!({}), a),
        (&["each.value.id", "each.value"], json!({ "references": ["aws_subnet.s"] }), a),
        (
            &["aws_subnet.s", "each.value[0]", "each.value"],
            json!({ "constant_value": { "a": ["b"] } }),
            Some("aws_subnet.s[\"b\"]"),
        ),
        (&["aws_subnet.s", "each.value.zone", "each.value"], json!({ "constant_value": { "a": { "zone": "a" } } }), a),
        (&["aws_subnet.s", "each.value"], json!({ "constant_value": ["a"] }), a),
        (&["aws_subnet.s", "each.value.zone", "each.value"], json!({ "references": ["local.zones"] }), Some("?")),
        (&["aws_subnet.s", "local.zone"], json!({}), Some("?")),
        (&["aws_subnet.s"], json!({}), Some("?")),
        (&["aws_subnet.t", "each.key"], json!({}), Some("?")),
        (&["local.subnet"], json!({}), Some("?")),
        (&[], json!({}), None),
    ] {
        assert_eq!(resolve_subnet(&x(references, for_each), false).as_deref(), expected, "{references:?}");
    }
}

#[test]
fn outputs_of_modules_are_followed() {
    let configuration = |output: &[&str], references: &[&str]| {
        json!({
            "resources": [{
                "address": "aws_route_table_association.x", "mode": "managed", "type": "aws_route_table_association",
                "name": "x", "expressions": { "subnet_id": { "references": references } },
            }],
            "module_calls": { "net": { "module": {
                "resources": [], "outputs": { "subnets": { "expression": { "references": output } } },
            } } },
        })
    };
    for (output, references, expected) in [
        (
            &["aws_subnet.s"][..],
            &["module.net.subnets", "each.key", "module.net"][..],
            "module.net.aws_subnet.s[\"a\"]",
        ),
        (
            &["aws_subnet.s"],
            &["module.net.subnets[\"b\"]", "module.net.subnets", "module.net"],
            "module.net.aws_subnet.s[\"b\"]",
        ),
        (&["aws_subnet.s[\"b\"].id"], &["module.net.subnets", "module.net"], "module.net.aws_subnet.s[\"b\"]"),
        (&["aws_subnet.s"], &["module.net.subnets", "module.net"], "?"),
        (&["local.subnets"], &["module.net.subnets", "each.key", "module.net"], "?"),
        (&["aws_subnet.s"], &["module.net.others", "module.net"], "?"),
    ] {
        assert_eq!(
            resolve_subnet(&configuration(output, references), true).as_deref(),
            Some(expected),
            "{output:?} {references:?}"
        );
    }
}

#[test]
fn infers_module_instance_subnet_from_address() {
    let observed = read_terraform_json(PLAN).snapshot.observed;
    let mut subnets: Vec<String> = observed
        .of(Kind::Instance)
        .filter_map(|one| match &one.spec {
            Spec::Instance(instance) => Some(format!("{} {}", instance.address, instance.subnet)),
            _ => None,
        })
        .collect();
    subnets.sort();
    assert_eq!(
        subnets,
        ["10.0.0.11 aws_subnet.private[\"us-east-1a\"]", "10.0.32.11 aws_subnet.private[\"us-east-1b\"]"]
    );
    let attached = observed.of(Kind::TargetRegistration).all(|one| match &one.spec {
        Spec::TargetRegistration(one) => one.target_group == Reference::Id("aws_lb_target_group.nodes".to_owned()),
        _ => false,
    });
    assert!(attached);
}

#[test]
fn rejects_non_terraform_input() {
    for (text, error) in [
        ("", "it is not the JSON that `terraform show -json` writes"),
        ("[]", "it is not from `terraform show -json`: its format_version is \"\", but only 0.1 to 1.x are supported"),
        (
            r#"{"format_version":"2.0"}"#,
            "it is not from `terraform show -json`: its format_version is \"2.0\", but only 0.1 to 1.x are supported",
        ),
    ] {
        assert_eq!(read(text, &network()).expect_err("refused").to_string(), error);
    }
    let mut deep = json!({});
    for _ in 0..50 {
        deep = json!({ "child_modules": [deep] });
    }
    let deep = json!({ "format_version": "1.0", "values": { "root_module": deep } });
    assert!(matches!(read(&deep.to_string(), &network()), Err(ReadError::TooDeep)));
    let empty = read_terraform_json(r#"{"format_version":"1.0"}"#);
    assert_eq!((empty.snapshot.observed.found.len(), empty.snapshot.source), (0, SnapshotSource::TerraformState));
}

proptest::proptest! {
    #[test]
    fn arbitrary_attribute_values_do_not_panic(
        path in "(/[a-z_]{1,8}|/[0-9]){0,4}", at in 0_usize..200, which in 0_usize..100, number in proptest::prelude::any::<i64>(), text in ".{0,8}",
    ) {
        let mut document: Value = serde_json::from_str(PLAN).expect("JSON");
        let resources = document["planned_values"]["root_module"]["resources"].as_array_mut().expect("resources");
        let at = at % resources.len();
        let values = resources[at]["values"].as_object_mut().expect("values");
        let names: Vec<String> = values.keys().cloned().collect();
        if let Some(name) = names.get(which % names.len().max(1)) {
            let value = match number % 4 {
                0 => json!(number),
                1 => json!(text),
                2 => json!([{ path.trim_start_matches('/'): text }]),
                _ => Value::Null,
            };
            values.insert(name.clone(), value);
        }
        read_terraform_json(&document.to_string());
    }
}
