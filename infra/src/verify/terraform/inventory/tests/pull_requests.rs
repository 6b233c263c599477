//! Everyday pull requests, in the form in which Terraform and OpenTofu write their plans.
//!
//! The differential test in `kvctl/tests/differential` checks such edits with the tools themselves.

use serde_json::{Value, json};

use super::{found, plan, read, resource, rule, ssh, with};
use crate::spec::parse_policy;
use crate::verify::exposure::{list_changes, verify_changes};
use crate::verify::finding::{Finding, FindingStatus};

/// The plan between two lists of resources. One that loses its id is replaced.
pub(super) fn plan_between(before: &[Value], after: &[Value]) -> Value {
    let find = |all: &[Value], one: &Value| all.iter().find(|other| other["address"] == one["address"]).cloned();
    let mut changes = Vec::new();
    for one in after.iter().chain(before.iter().filter(|old| find(after, old).is_none())) {
        let [old, new] = [before, after].map(|all| find(all, one).map(|found| found["values"].clone()));
        let actions = match (&old, &new) {
            (None, _) => vec!["create"],
            (_, None) => vec!["delete"],
            _ if old == new => vec!["no-op"],
            (_, Some(new)) if new.get("id").is_none() => vec!["delete", "create"],
            _ => vec!["update"],
        };
        changes.push(with(one.clone(), json!({"change": {"actions": actions, "before": old, "after": new}})));
    }
    let prior = json!({"values": plan(before)["planned_values"]});
    let configuration = json!({"root_module": {"resources": after}});
    with(
        plan(after),
        json!({"complete": true, "resource_changes": changes, "prior_state": prior, "configuration": configuration}),
    )
}

/// The check and severity of each finding, and then each change.
///
/// `001 High` is a finding of KV-OPEN-001, and `007?High` an undetermined one that is high at worst. `+` precedes
/// traffic that the plan opens, `-` traffic that it closes, and `+?` or `-?` traffic for which that is not certain.
fn review(plan: &Value, source: &str, rows: &str) -> String {
    let inventory = read(plan, &[("", source)]);
    let (policy, _) = parse_policy(&format!("denied: [{rows}]")).expect("a policy");
    let finding = |one: &Finding| {
        let mark = if one.status == FindingStatus::Unknown { "?" } else { " " };
        format!("{}{mark}{:?}", one.id.trim_start_matches("KV-OPEN-"), one.severity)
    };
    let mut lines: Vec<String> = verify_changes(&inventory, &policy.denied).findings.iter().map(finding).collect();
    for change in list_changes(&inventory) {
        for (sign, rows) in [("+", change.opens), ("-", change.closes)] {
            lines.extend(rows.iter().map(|row| format!("{sign}{}{}", if row.certain { "" } else { "?" }, row.summary)));
        }
    }
    lines.join("; ").replace("aws_", "")
}

pub(super) fn group(address: &str, id: Option<&str>, name: &str, port: u16, source: &str) -> Value {
    let ingress = [ssh(json!({"from_port": port, "to_port": port, "cidr_blocks": [source]}))];
    let values = json!({"name": name, "ingress": ingress, "egress": []});
    resource(&format!("aws_security_group.{address}"), with(values, id.map_or(Value::Null, |id| json!({"id": id}))))
}

/// A public subnet as the usual VPC module makes it, a private one, and groups that open HTTPS, SSH and PostgreSQL.
pub(super) fn network() -> Vec<Value> {
    let subnet = |id, is_public| json!({"id": id, "vpc_id": "vpc-1", "cidr_block": "10.0.0.0/24", "map_public_ip_on_launch": is_public, "assign_ipv6_address_on_creation": false});
    let allow_all = json!({"rule_no": 100, "action": "allow", "protocol": "-1", "cidr_block": "0.0.0.0/0"});
    let to_gateway = json!({"destination_cidr_block": "0.0.0.0/0", "gateway_id": "igw-1"});
    vec![
        resource(
            "aws_vpc.v",
            json!({"id": "vpc-1", "main_route_table_id": "rtb-0", "default_network_acl_id": "acl-0"}),
        ),
        resource("aws_default_route_table.v", json!({"id": "rtb-0", "default_route_table_id": "rtb-0", "route": []})),
        resource(
            "aws_default_network_acl.v",
            json!({"id": "acl-0", "default_network_acl_id": "acl-0", "ingress": [allow_all]}),
        ),
        resource("aws_subnet.public", subnet("subnet-1", true)),
        resource("aws_subnet.private", subnet("subnet-2", false)),
        resource("aws_route_table.t", json!({"id": "rtb-1", "route": [to_gateway]})),
        resource(
            "aws_route_table_association.t",
            json!({"id": "a", "subnet_id": "subnet-1", "route_table_id": "rtb-1"}),
        ),
        resource("aws_eip.nat", json!({"id": "eipalloc-1", "instance": "", "network_interface": "eni-9"})),
        resource("aws_db_subnet_group.d", json!({"id": "d", "subnet_ids": ["subnet-1"]})),
        group("web", Some("sg-1"), "web", 443, "0.0.0.0/0"),
        group("ssh", Some("sg-2"), "ssh", 22, "0.0.0.0/0"),
        group("ssh2", Some("sg-3"), "ssh2", 22, "0.0.0.0/0"),
        group("db", Some("sg-4"), "db", 5432, "0.0.0.0/0"),
    ]
}

pub(super) fn instance(subnet: &str, is_public: bool, group: &str) -> Value {
    let values = json!({"id": "i-1", "subnet_id": subnet, "associate_public_ip_address": is_public, "ipv6_addresses": [],
        "vpc_security_group_ids": [group], "primary_network_interface_id": "eni-1"});
    resource("aws_instance.i", values)
}

/// Reviews a plan that turns the resources `before` into those `after`, both within [`network`].
fn review_edit(before: Vec<Value>, after: Vec<Value>) -> String {
    review(&plan_between(&[network(), before].concat(), &[network(), after].concat()), "", "")
}

const PUBLIC_SUBNET: &str = "subnet-1";
const PRIVATE_SUBNET: &str = "subnet-2";
/// A subnet that the plan does not show.
const UNSEEN_SUBNET: &str = "subnet-9";
const WEB_GROUP: &str = "sg-1";
const SSH_GROUP: &str = "sg-2";
const OTHER_SSH_GROUP: &str = "sg-3";
const DATABASE_GROUP: &str = "sg-4";
/// A group that the plan does not show.
const UNSEEN_GROUP: &str = "sg-9";

fn public_instance(group: &str) -> Value {
    instance(PUBLIC_SUBNET, true, group)
}

fn private_instance(group: &str) -> Value {
    instance(PUBLIC_SUBNET, false, group)
}

/// An instance that the plan launches, so that its subnet decides whether it gets a public address.
fn new_instance(subnet: &str, group: &str) -> Value {
    resource("aws_instance.i", json!({"subnet_id": subnet, "vpc_security_group_ids": [group]}))
}

#[test]
fn newly_exposed_resource_is_an_opening() {
    let web = || public_instance(WEB_GROUP);
    let bastion = || public_instance(SSH_GROUP);
    let unrouted = || instance(PRIVATE_SUBNET, true, SSH_GROUP);
    let address = resource("aws_eip.i", json!({"instance": "i-1"}));
    let route = resource("aws_route.r", json!({"route_table_id": "rtb-0", "destination_cidr_block": "0.0.0.0/0"}));
    let attachment = resource(
        "aws_network_interface_sg_attachment.a",
        json!({"security_group_id": SSH_GROUP, "network_interface_id": "eni-1"}),
    );
    let deny = json!({"id": "n", "network_acl_id": "acl-0", "rule_number": 1, "rule_action": "deny", "protocol": "6", "from_port": 22, "to_port": 22, "cidr_block": "0.0.0.0/0"});

    for (edit, before, after) in [
        ("swap the group", vec![web()], vec![bastion()]),
        ("launch in a public subnet", vec![], vec![new_instance(PUBLIC_SUBNET, SSH_GROUP)]),
        ("add an Elastic IP", vec![private_instance(SSH_GROUP)], vec![private_instance(SSH_GROUP), address]),
        ("add a default route", vec![unrouted()], vec![unrouted(), route]),
        ("attach a second group", vec![web()], vec![web(), attachment]),
        ("delete the ACL's denial", vec![bastion(), resource("aws_network_acl_rule.n", deny)], vec![bastion()]),
        ("replace an unseen group", vec![public_instance(UNSEEN_GROUP)], vec![new_instance(PUBLIC_SUBNET, SSH_GROUP)]),
    ] {
        assert_eq!(review_edit(before, after), "001 High; +tcp/22 from 0.0.0.0/0 to instance.i", "{edit}");
    }
}

#[test]
fn edit_that_exposes_nothing_new_is_no_opening() {
    let launch = |subnet| new_instance(subnet, SSH_GROUP);
    let relaunched =
        with(public_instance(UNSEEN_GROUP), json!({"values": new_instance(PUBLIC_SUBNET, UNSEEN_GROUP)["values"]}));

    for (edit, before, after) in [
        ("swap equal groups", vec![public_instance(OTHER_SSH_GROUP)], public_instance(SSH_GROUP)),
        ("swap the group of a private instance", vec![private_instance(WEB_GROUP)], private_instance(SSH_GROUP)),
        ("launch in a private subnet", vec![], launch(PRIVATE_SUBNET)),
        ("relaunch an exposed instance", vec![public_instance(SSH_GROUP)], launch(PUBLIC_SUBNET)),
        ("relaunch in an unseen public subnet", vec![instance(UNSEEN_SUBNET, true, SSH_GROUP)], launch(UNSEEN_SUBNET)),
        (
            "relaunch in an unseen private subnet",
            vec![instance(UNSEEN_SUBNET, false, SSH_GROUP)],
            launch(UNSEEN_SUBNET),
        ),
        ("relaunch with the same unseen group", vec![public_instance(UNSEEN_GROUP)], relaunched),
    ] {
        assert_eq!(review_edit(before, vec![after]), "", "{edit}");
    }
}

#[test]
fn exposure_through_an_unseen_subnet_or_group_is_undetermined() {
    let in_unseen_subnet = |group| vec![instance(UNSEEN_SUBNET, true, group)];
    let may_open_ssh = "007?High; +?tcp/22 from 0.0.0.0/0 to instance.i";
    assert_eq!(review_edit(in_unseen_subnet(WEB_GROUP), in_unseen_subnet(SSH_GROUP)), may_open_ssh);

    let result = review_edit(vec![public_instance(WEB_GROUP)], vec![public_instance(UNSEEN_GROUP)]);
    let may_open_anything = "007?Critical; +?";
    assert!(result.starts_with(may_open_anything), "{result}");
}

#[test]
fn databases_services_and_scaling_groups_are_exposed_like_instances() {
    let database = |is_public| {
        resource(
            "aws_db_instance.d",
            json!({"id": "db", "db_subnet_group_name": "d", "publicly_accessible": is_public, "vpc_security_group_ids": [DATABASE_GROUP]}),
        )
    };
    let service = |is_public| {
        resource(
            "aws_ecs_service.s",
            json!({"id": "s", "network_configuration": [{"assign_public_ip": is_public, "security_groups": [SSH_GROUP], "subnets": [PUBLIC_SUBNET]}]}),
        )
    };
    let template = resource("aws_launch_template.t", json!({"id": "lt-1", "vpc_security_group_ids": [SSH_GROUP]}));
    let scaling = resource(
        "aws_autoscaling_group.a",
        json!({"launch_template": [{"id": "lt-1"}], "vpc_zone_identifier": [PUBLIC_SUBNET]}),
    );

    assert_eq!(
        review_edit(vec![database(false)], vec![database(true)]),
        "002 Critical; +tcp/5432 from 0.0.0.0/0 to db_instance.d"
    );
    assert_eq!(
        review_edit(vec![service(false)], vec![service(true)]),
        "001 High; +tcp/22 from 0.0.0.0/0 to ecs_service.s"
    );
    assert_eq!(
        review_edit(vec![template.clone()], vec![template, scaling]),
        "001 High; +tcp/22 from 0.0.0.0/0 to autoscaling_group.a"
    );
}

#[test]
fn subnet_of_a_deleted_association_gets_the_acl_that_lists_it() {
    let closed_acl = |id: &str, subnets: &[&str]| {
        resource(&format!("aws_network_acl.{id}"), json!({"id": id, "ingress": [], "subnet_ids": subnets}))
    };
    let link = json!({"id": "link", "network_acl_id": "old", "subnet_id": "subnet-1"});
    let unchanged = [network(), vec![instance("subnet-1", true, "sg-2"), closed_acl("old", &["subnet-1"])]].concat();
    let before = [unchanged.clone(), vec![resource("aws_network_acl_association.a", link)]].concat();

    let to_default_acl = review(&plan_between(&before, &unchanged), "", "");
    assert_eq!(to_default_acl, "001 High; +tcp/22 from 0.0.0.0/0 to instance.i");

    let after = [unchanged, vec![closed_acl("new", &["subnet-1"])]].concat();
    assert_eq!(review(&plan_between(&before, &after), "", ""), "");
}

#[test]
fn prefix_list_with_omitted_entries_is_not_empty() {
    let list = resource("aws_ec2_managed_prefix_list.l", json!({"id": "pl-1"}));
    let plan = plan_between(&[], &[list, rule(json!({"cidr_blocks": [], "prefix_list_ids": ["pl-1"]}))]);
    let dynamic = |all| format!("dynamic \"entry\" {{\n for_each = {all}\n content {{ cidr = entry.value }}\n }}");
    assert_eq!(found(&plan, &[]), "007?High");
    for (body, expected) in [
        (dynamic(r#"distinct(["0.0.0.0/0", file("x")])"#), "001/sg-1/tcp/22 007?High"),
        (dynamic(r#"jsondecode(file("x"))"#), "007?High"),
        (String::new(), ""),
    ] {
        let source = format!("resource \"aws_ec2_managed_prefix_list\" \"l\" {{\n{body}\n}}\n");
        assert_eq!(found(&plan, &[("", &source)]), expected, "{body}");
    }
}

#[test]
fn denied_row_follows_a_renamed_group_or_is_unknown() {
    let before = [group("db", Some("sg-1"), "old", 22, "10.1.0.0/16")];
    for (after, expected) in [
        (vec![group("db", None, "new", 22, "10.0.0.0/8")], "006 High; +"),
        (vec![group("other", None, "new", 22, "10.0.0.0/8")], "006?High; "),
        (vec![], "-tcp/22"),
    ] {
        let result = review(&plan_between(&before, &after), "", "{from: 10.9.0.0/16, to: old, reason: audit}");
        assert!(result.starts_with(expected), "{result}");
    }
}

#[test]
fn plan_of_opentofu_is_partial_if_it_lacks_an_instance() {
    let kept = group("g", Some("sg-1"), "g", 22, "10.0.0.0/8");
    for (argument, constant, expected) in [
        ("", json!({}), "008?High"),
        ("count = var.on ? 1 : 0", json!({"count_expression": {}}), "008?High"),
        ("count = var.on ? 0 : 1", json!({"count_expression": {}}), ""),
        ("count = !var.on && fileexists(\"x\") ? 1 : 0", json!({"count_expression": {}}), ""),
        ("count = anytrue([fileexists(\"x\"), var.on]) ? 1 : 0", json!({"count_expression": {}}), "008?High"),
        ("count = startswith(\"dev\", \"d\") ? length(\"a\") : 0", json!({"count_expression": {}}), "008?High"),
        ("for_each = toset([\"a\"])", json!({"for_each_expression": {}}), "008?High"),
        ("lifecycle { enabled = var.on }", json!({}), "008?High"),
        ("lifecycle { enabled = !var.on }", json!({}), ""),
    ] {
        let configuration = json!({"root_module": {"resources": [kept, with(rule(json!({})), constant)]}});
        let more = json!({"configuration": configuration, "variables": {"on": {"value": true}}});
        let source = format!(
            "variable \"on\" {{}}\nresource \"aws_security_group\" \"g\" {{}}\nresource \"aws_security_group_rule\" \"r\" {{\n{argument}\n}}\n"
        );
        assert_eq!(found(&with(plan(std::slice::from_ref(&kept)), more), &[("", &source)]), expected, "{argument}");
    }
    let counted = with(rule(json!({})), json!({"count_expression": {"constant_value": 1}}));
    assert_eq!(
        found(&with(plan(&[kept]), json!({"configuration": {"root_module": {"resources": [counted]}}})), &[]),
        "008?High"
    );
}

/// A block of a configuration whose `count` is not constant. Neither is an argument with the value `"var"`.
fn counted_block(address: &str, arguments: &Value) -> Value {
    let expression = |value: &Value| {
        if value == "var" { json!({"references": ["var.x"]}) } else { json!({"constant_value": value}) }
    };
    let arguments = arguments.as_object().expect("an object").iter();
    let expressions: Value = arguments.map(|(name, value)| (name.clone(), expression(value))).collect();
    with(resource(address, Value::Null), json!({"count_expression": {}, "expressions": expressions}))
}

/// OpenTofu's plan that leaves only the first of these resources.
fn opentofu_plan(before: &[Value], root: impl Into<Value>) -> Value {
    let mut plan = with(plan_between(before, &before[..1]), json!({"configuration": {"root_module": root.into()}}));
    plan.as_object_mut().expect("an object").remove("complete");
    plan
}

#[test]
fn block_whose_count_cannot_be_evaluated_is_unknown_if_it_would_open_something() {
    const RULE: &str = "aws_security_group_rule.r";
    let kept = [resource(
        "aws_security_group.g",
        json!({"id": "sg-1", "ingress": [ssh(json!({"cidr_blocks": [], "prefix_list_ids": ["pl-1"], "from_port": 23, "to_port": 23}))]}),
    )];
    let inline = "ingress {\nprotocol = \"tcp\"\nfrom_port = 22\nto_port = 22\ncidr_blocks = [\"0.0.0.0/0\"]\n}";
    let entry = json!({"prefix_list_id": "pl-1", "cidr": "0.0.0.0/0"});
    for (address, arguments, body, expected) in [
        (RULE, ssh(json!({"prefix_list_ids": "?"})), "", ["007?High"; 2]),
        (RULE, ssh(json!({"from_port": 443, "to_port": 443})), "", ["007?Info"; 2]),
        (RULE, ssh(json!({"type": "egress"})), "", [""; 2]),
        (RULE, ssh(json!({"cidr_blocks": ["10.0.0.0/8"], "ipv6_cidr_blocks": "?"})), "", [""; 2]),
        (RULE, ssh(json!({"cidr_blocks": "var"})), "cidr_blocks = [file(\"x\")]", ["007?High", ""]),
        (RULE, ssh(json!({"cidr_blocks": "var"})), "cidr_blocks = concat([\"10.0.0.0/8\"])", [""; 2]),
        ("aws_security_group.r", json!({"ingress": [ssh(json!({}))]}), inline, ["007?High"; 2]),
        ("aws_security_group.r", json!({}), "", [""; 2]),
        ("aws_ec2_managed_prefix_list_entry.r", entry, "", ["007?High"; 2]),
    ] {
        let plan = opentofu_plan(&kept, json!({"resources": [kept[0], counted_block(address, &arguments)]}));
        let kind = address.trim_end_matches(".r");
        let source = format!(
            "resource \"aws_security_group\" \"g\" {{}}\nresource \"{kind}\" \"r\" {{\ncount = file(\"x\")\n{body}\n}}\n"
        );
        let findings =
            |source| review(&plan, source, "").split("; ").filter(|line| line.starts_with("00")).collect::<String>();
        assert_eq!([findings(source.as_str()), findings("")], expected, "{address} {arguments} {body}");
    }
}

#[test]
fn undecided_module_is_searched_and_deleted_block_is_decided() {
    let kept = group("g", Some("sg-1"), "g", 443, "10.0.0.0/8");
    let block = counted_block("aws_security_group_rule.r", &ssh(json!({})));
    for (count, expected) in [(1, "007?High; +?tcp/22 from 0.0.0.0/0"), (0, "")] {
        let inner = with(block.clone(), json!({"count_expression": {"constant_value": count}}));
        let root = json!({"module_calls": {"m": {"count_expression": {}, "module": {"resources": [inner]}}}});
        assert_eq!(review(&opentofu_plan(std::slice::from_ref(&kept), root), "", ""), expected);
    }
    let deleting = opentofu_plan(&[kept, rule(json!({"id": "sgrule-1"}))], json!({"resources": [block]}));
    assert_eq!(review(&deleting, "", ""), "-tcp/22 from 0.0.0.0/0");
}

#[test]
fn nested_blocks_expose_a_resource_too() {
    let template = resource("aws_launch_template.t", json!({"id": "lt-1", "vpc_security_group_ids": ["sg-2"]}));
    let policy = json!({"launch_template": [{"launch_template_specification": [{"launch_template_id": "lt-1"}]}]});
    let scaling = json!({"mixed_instances_policy": [policy], "vpc_zone_identifier": ["subnet-1"]});
    let after = [vec![template, resource("aws_autoscaling_group.a", scaling)], network()].concat();
    assert_eq!(
        review(&plan_between(&network(), &after), "", ""),
        "001 High; +tcp/22 from 0.0.0.0/0 to autoscaling_group.a"
    );

    let block = |values: Value| json!({"network_configuration": [values]});
    let service = resource("aws_ecs_service.s", block(json!({"security_groups": ["sg-2"], "subnets": ["subnet-1"]})));
    let service =
        with(service, json!({"expressions": block(json!({"assign_public_ip": {"references": ["local.x"]}}))}));
    let mut plan = plan_between(&network(), &[vec![service], network()].concat());
    plan["resource_changes"][0]["change"]["after_unknown"] = block(json!({"assign_public_ip": true}));
    assert_eq!(review(&plan, "", ""), "007?High; +?tcp/22 from 0.0.0.0/0 to ecs_service.s");
}

#[test]
fn new_elastic_ip_may_lie_in_a_large_block_that_is_already_admitted() {
    let source = "resource \"aws_eip\" \"e\" {}\nresource \"aws_security_group\" \"g\" {}\n\
        resource \"aws_security_group_rule\" \"r\" { cidr_blocks = [\"${aws_eip.e.public_ip}/32\"] }\n";
    for (port, block, is_certain) in
        [(22, "0.0.0.0/1", false), (22, "8.8.8.0/24", true), (22, "10.0.0.0/8", true), (443, "0.0.0.0/1", true)]
    {
        let kept = group("g", Some("sg-1"), "g", port, block);
        let after = [kept.clone(), resource("aws_eip.e", json!({})), rule(json!({"cidr_blocks": "?"}))];
        let changes = review(&plan_between(&[kept], &after), source, "");
        let mark = if is_certain { "" } else { "?" };
        assert!(changes.ends_with(&format!("+{mark}tcp/22 from eip.e.public_ip")), "{block}: {changes}");
    }
}

#[test]
fn forgotten_rule_stays_and_revoked_rule_closes() {
    let separate = rule(json!({"id": "sgrule-1"}));
    let listing = group("g", Some("sg-1"), "g", 22, "0.0.0.0/0");
    let mut removing = plan_between(
        &[listing.clone(), separate.clone()],
        &[listing.clone(), resource("aws_security_group_rule.r", Value::Null)],
    );
    removing["resource_changes"][1]["change"]["actions"] = json!(["forget"]);
    assert_eq!(review(&removing, "", ""), "");

    let revoking =
        plan_between(&[listing, separate.clone()], &[group("g", Some("sg-1"), "g", 443, "10.0.0.0/8"), separate]);
    assert_eq!(review(&revoking, "", ""), "+tcp/443 from 10.0.0.0/8; -tcp/22 from 0.0.0.0/0");
    let notes = super::read_all_groups(&revoking.to_string()).expect("a plan").notes;
    assert!(notes[0].contains("revokes aws_security_group_rule.r"), "{notes:?}");
}

#[test]
fn group_that_is_recreated_at_another_address_opens_nothing() {
    let before =
        [group("g0", Some("sg-1"), "web", 443, "0.0.0.0/0"), group("g1", Some("sg-2"), "ssh", 22, "0.0.0.0/0")];
    let shifted = |name| review(&plan_between(&before, &[group("g0", None, name, 22, "0.0.0.0/0")]), "", "");
    assert_eq!(shifted("ssh"), "-tcp/443 from 0.0.0.0/0");
    assert!(shifted("other").starts_with("001 High"));
}

#[test]
fn deferred_data_source_is_answered_only_by_a_matching_resource() {
    let target = group("g", Some("sg-1"), "ssh", 22, "0.0.0.0/0");
    let before = [target.clone(), rule(json!({"id": "sgrule-1"}))];
    let source = "data \"aws_security_group\" \"d\" {}\n\
        resource \"aws_security_group_rule\" \"r\" { security_group_id = data.aws_security_group.d.id }\n";
    for (arguments, passes) in [
        (json!({"name": "ssh"}), true),
        (json!({"filter": [{"name": "group-name", "values": ["ssh"]}]}), true),
        (json!({"name": "other"}), false),
        (json!({"name": "ssh", "filter": [{"name": "owner-id", "values": ["1"]}]}), false),
        (json!({}), false),
    ] {
        let lookup = resource("data.aws_security_group.d", arguments.clone());
        let mut plan = plan_between(&before, &[lookup, target.clone(), rule(json!({"security_group_id": "?"}))]);
        plan["resource_changes"][0]["change"] = json!({"actions": ["read"], "after_unknown": {"id": true}});
        assert_eq!(review(&plan, source, "").is_empty(), passes, "{arguments}");
    }
}

#[test]
fn finding_points_at_the_changed_attribute() {
    let source = "resource \"aws_security_group_rule\" \"r\" {\n  to_port = 22\n  cidr_blocks = var.all\n}\n\
        resource \"aws_instance\" \"i\" {\n  ami = 1\n  vpc_security_group_ids = var.groups\n}\n";
    for (before, after, line) in [
        (rule(json!({"cidr_blocks": ["10.0.0.0/8"]})), rule(json!({})), 3),
        (rule(json!({})), rule(json!({"to_port": 23})), 2),
        (instance("subnet-1", true, "sg-1"), instance("subnet-1", true, "sg-2"), 7),
    ] {
        let plan = plan_between(&[network(), vec![before]].concat(), &[network(), vec![after]].concat());
        let finding = verify_changes(&read(&plan, &[("", source)]), &[]).findings.remove(0);
        assert_eq!(finding.location.map(|location| location.line), Some(line));
    }
}

#[test]
fn existing_prefix_list_does_not_keep_its_old_entries_if_the_new_ones_are_unknown() {
    let list = |more| {
        resource("aws_ec2_managed_prefix_list.l", with(json!({"id": "pl-1", "entry": [{"cidr": "10.0.0.0/8"}]}), more))
    };
    let by_list = rule(json!({"id": "sgrule-1", "cidr_blocks": [], "prefix_list_ids": ["pl-1"]}));
    let mut plan = plan_between(&[list(json!({"version": 2})), by_list.clone()], &[list(Value::Null), by_list]);
    assert_eq!(review(&plan, "", ""), "");
    plan["resource_changes"][0]["change"]["after_unknown"] = json!({"version": true});
    assert!(review(&plan, "", "").starts_with("007?High"));
}
