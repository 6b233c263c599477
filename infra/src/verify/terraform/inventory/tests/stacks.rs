//! Pull requests in a repository with several stacks, in which a plan shows only a part of the network.
//!
//! These tests read a plan as kvctl does by default. `--strict` is named where it is used.

use serde_json::{Value, json};

use super::pull_requests::{group, instance, network, plan_between};
use super::{Inventory, MemoryFiles, UndecidedBlocks, read_unit, resource, rule, with};
use crate::spec::parse_policy;
use crate::verify::exposure::{list_changes, unseen_group_notes, verify_changes};
use crate::verify::finding::{FindingStatus, Severity, VerifyVerdict};

use VerifyVerdict::{Fail, Pass, Unknown};

/// A plan with its source and policy.
pub(super) struct PullRequest {
    pub(super) plan: Value,
    pub(super) source: &'static str,
    pub(super) denied: &'static str,
    pub(super) is_strict: bool,
}

impl PullRequest {
    pub(super) fn between(before: &[Value], after: &[Value]) -> Self {
        Self { plan: plan_between(before, after), source: "", denied: "", is_strict: false }
    }

    pub(super) fn adding(existing: &[Value], new: &[Value]) -> Self {
        Self::between(existing, &[existing, new].concat())
    }

    pub(super) fn strict(self) -> Self {
        Self { is_strict: true, ..self }
    }

    pub(super) fn inventory(&self) -> Inventory {
        let mode = if self.is_strict { UndecidedBlocks::MaybeLeftOut } else { UndecidedBlocks::TurnedOff };
        let files = MemoryFiles(&[("", self.source)]);
        read_unit(&self.plan.to_string(), "", &[&files], mode).expect("a plan").inventory
    }

    fn rows(&self) -> Vec<crate::network::DeniedRow> {
        parse_policy(&format!("denied: [{}]", self.denied)).expect("a policy").0.denied
    }

    pub(super) fn verdict(&self) -> VerifyVerdict {
        verify_changes(&self.inventory(), &self.rows()).verdict
    }

    pub(super) fn notes(&self) -> String {
        unseen_group_notes(&self.inventory(), &self.rows(), true).join("\n")
    }

    /// The traffic that the plan opens, certainly or not.
    pub(super) fn opened(&self) -> Vec<String> {
        list_changes(&self.inventory()).into_iter().flat_map(|change| change.opens).map(|row| row.summary).collect()
    }
}

fn launch_template(interface: Value) -> Value {
    let interface = with(json!({"security_groups": ["sg-2"], "associate_public_ip_address": "false"}), interface);
    resource("aws_launch_template.t", json!({"id": "lt-1", "network_interfaces": [interface]}))
}

pub(super) fn scaling_group(template: &Value) -> Value {
    resource("aws_autoscaling_group.a", json!({"launch_template": [template], "vpc_zone_identifier": ["subnet-1"]}))
}

#[test]
fn group_of_another_stack_is_a_note_unless_strict() {
    let balancer = json!({"internal": false, "subnets": ["subnet-9"], "security_groups": ["sg-9"]});
    let service = json!({"assign_public_ip": true, "subnets": ["subnet-9"], "security_groups": ["sg-9"]});
    for member in [
        resource("aws_lb.l", balancer),
        resource("aws_ecs_service.s", json!({"network_configuration": [service]})),
        instance("subnet-9", true, "sg-9"),
    ] {
        let request = PullRequest::adding(&network(), std::slice::from_ref(&member));
        assert_eq!((request.verdict(), request.opened()), (Pass, Vec::new()), "{member}");
        assert!(request.notes().contains(member["address"].as_str().expect("an address")), "{member}");

        let strict = request.strict();
        assert_eq!((strict.verdict(), strict.notes()), (Unknown, String::new()), "{member}");
    }
}

#[test]
fn private_or_unchanged_member_of_another_stacks_group_gets_no_note() {
    assert_eq!(PullRequest::adding(&[], &[instance("subnet-9", false, "sg-9")]).notes(), "");
    assert_eq!(PullRequest::adding(&[instance("subnet-9", true, "sg-9")], &[]).notes(), "");
}

#[test]
fn unknown_groups_may_be_any_group_of_the_plan() {
    let values = json!({"internal": false, "subnets": ["subnet-9"], "security_groups": [null]});
    let balancer = [resource("aws_lb.l", values)];
    for (port, verdict) in [(443, Pass), (22, Unknown)] {
        let existing = [group("g", Some("sg-1"), "g", port, "0.0.0.0/0")];
        assert_eq!(PullRequest::adding(&existing, &balancer).verdict(), verdict, "{port}");
    }
}

#[test]
fn unknown_path_blocks_only_a_port_that_would_fail() {
    let web = PullRequest::adding(&network(), &[instance("subnet-9", true, "sg-1")]);
    let findings = verify_changes(&web.inventory(), &[]).findings;
    let found: Vec<_> = findings.iter().map(|one| (one.id.as_str(), one.status, one.severity)).collect();
    assert_eq!(found, [("KV-OPEN-004", FindingStatus::Fail, Severity::Info)]);
    assert_eq!(web.verdict(), Pass);

    let denied = PullRequest { denied: "{from: internet, to: web, reason: audit}", ..web };
    assert_eq!(denied.verdict(), Unknown);
    assert_eq!(PullRequest::adding(&network(), &[instance("subnet-9", true, "sg-2")]).verdict(), Unknown);
}

#[test]
fn launch_template_exposes_only_what_is_launched_from_it() {
    let template = launch_template(json!({"associate_public_ip_address": "true"}));
    let configuration = json!({"associate_public_ip_address": true, "security_groups": ["sg-2"]});
    let alone = [template.clone(), resource("aws_launch_configuration.c", configuration)];
    let request = PullRequest::adding(&network(), &alone).strict();
    assert_eq!((request.verdict(), request.opened()), (Pass, Vec::new()));

    let specification = json!([{"launch_template_specification": [{"launch_template_id": "lt-1"}]}]);
    for (user, verdict) in [
        (scaling_group(&json!({"id": "lt-1"})), Fail),
        (scaling_group(&json!({"id": "lt-of-another-stack"})), Pass),
        (scaling_group(&json!({"version": "$Latest"})), Unknown),
        (resource("aws_ec2_fleet.f", json!({"launch_template_config": specification})), Unknown),
    ] {
        assert_eq!(PullRequest::adding(&network(), &[template.clone(), user.clone()]).verdict(), verdict, "{user}");
    }
}

/// The usual network, in which the public subnet and the SSH group are open to IPv6 too.
fn dual_stack_network(assigns_addresses: bool) -> Vec<Value> {
    let route =
        json!({"id": "r", "route_table_id": "rtb-1", "destination_ipv6_cidr_block": "::/0", "gateway_id": "igw-1"});
    let entry = json!({"id": "n", "network_acl_id": "acl-0", "rule_number": 101, "rule_action": "allow", "protocol": "-1", "ipv6_cidr_block": "::/0"});
    let ssh = json!({"id": "sgrule-1", "security_group_id": "sg-2", "cidr_blocks": [], "ipv6_cidr_blocks": ["::/0"]});

    let mut all = network();
    for subnet in all.iter_mut().filter(|one| one["type"] == "aws_subnet") {
        subnet["values"]["assign_ipv6_address_on_creation"] = assigns_addresses.into();
    }
    all.extend([resource("aws_route.v6", route), resource("aws_network_acl_rule.v6", entry), rule(ssh)]);
    all
}

#[test]
fn ipv6_address_of_a_launch_template_exposes_its_instances() {
    let launched = resource("aws_instance.i", json!({"launch_template": [{"id": "lt-1"}]}));
    for user in [scaling_group(&json!({"id": "lt-1"})), launched] {
        for (interface, subnet_assigns, verdict) in [
            (json!({"ipv6_address_count": 1}), false, Fail),
            (json!({"ipv6_addresses": ["2600::1"]}), false, Fail),
            (json!({"ipv6_prefix_count": 1}), false, Fail),
            (json!({"ipv6_address_count": null}), true, Fail),
            (json!({"ipv6_address_count": 0, "ipv6_addresses": []}), false, Pass),
        ] {
            let template = launch_template(with(interface.clone(), json!({"subnet_id": "subnet-1"})));
            let request = PullRequest::adding(&dual_stack_network(subnet_assigns), &[template, user.clone()]);
            assert_eq!(request.verdict(), verdict, "{interface} {user}");
        }
    }
}

#[test]
fn ipv6_address_that_is_added_to_a_template_in_use_is_an_opening() {
    let version = |count: u8| {
        let own = vec![launch_template(json!({"ipv6_address_count": count})), scaling_group(&json!({"id": "lt-1"}))];
        [dual_stack_network(false), own].concat()
    };
    let request = PullRequest::between(&version(0), &version(1));
    assert_eq!(request.opened(), ["tcp/22 from ::/0 to aws_autoscaling_group.a"]);
}

#[test]
fn new_private_address_is_judged_by_its_subnet() {
    let source = "resource \"aws_instance\" \"i\" {}\n\
        resource \"aws_security_group_rule\" \"r\" { cidr_blocks = [\"${aws_instance.i.private_ip}/32\"] }\n";
    // The plan has subnet-2, which is 10.0.0.0/24, but not subnet-9.
    for (subnet, denied, verdict) in [
        ("subnet-2", "{from: 0.0.0.0/0, to: web, except: [{from: 10.0.0.0/8}], reason: a}", Pass),
        ("subnet-2", "{from: 0.0.0.0/0, to: web, except: [{from: 10.0.0.0/25}], reason: a}", Unknown),
        ("subnet-2", "{from: 0.0.0.0/0, to: web, except: [{from: 10.1.0.0/16}], reason: a}", Fail),
        ("subnet-2", "{from: 0.0.0.0/0, to: web, except: [{from: 10.0.0.0/8, ports: 80}], reason: a}", Fail),
        ("subnet-2", "{from: 10.9.0.0/16, to: web, reason: a}", Pass),
        ("subnet-9", "{from: 0.0.0.0/0, to: web, except: [{from: 10.0.0.0/8}], reason: a}", Unknown),
        ("subnet-9", "{from: 0.0.0.0/0, to: web, reason: a}", Fail),
        ("subnet-9", "{from: internet, to: web, reason: a}", Pass),
    ] {
        let new = [resource("aws_instance.i", json!({"subnet_id": subnet})), rule(json!({"cidr_blocks": "?"}))];
        let request = PullRequest { source, denied, ..PullRequest::adding(&network(), &new) };
        assert_eq!(request.verdict(), verdict, "{subnet} {denied}");
    }
}

#[test]
fn new_elastic_ip_may_be_on_an_allow_list() {
    let source = "resource \"aws_eip\" \"e\" {}\n\
        resource \"aws_security_group_rule\" \"r\" { cidr_blocks = [\"${aws_eip.e.public_ip}/32\"] }\n";
    for (denied, verdict) in [
        ("{from: internet, to: web, except: [{from: 8.8.8.0/24}], reason: a}", Unknown),
        ("{from: 0.0.0.0/0, to: web, except: [{from: 10.0.0.0/8}], reason: a}", Fail),
        ("{from: internet, to: web, except: [{ports: [22, 443]}], reason: a}", Pass),
    ] {
        let new = [resource("aws_eip.e", json!({})), rule(json!({"cidr_blocks": "?"}))];
        assert_eq!(
            PullRequest { source, denied, ..PullRequest::adding(&network(), &new) }.verdict(),
            verdict,
            "{denied}"
        );
    }
}

#[test]
fn unknown_group_may_be_on_an_allow_list() {
    let from_unknown = rule(json!({"cidr_blocks": [], "source_security_group_id": "?"}));
    let from_unknown =
        with(from_unknown, json!({"expressions": {"source_security_group_id": {"references": ["local.x"]}}}));
    let to_unknown = rule(json!({"security_group_id": "?", "cidr_blocks": ["10.0.0.0/8"]}));
    for (new, denied, verdict) in [
        (&from_unknown, "{from: 0.0.0.0/0, to: web, except: [{from: ssh}], reason: a}", Unknown),
        (&from_unknown, "{from: 0.0.0.0/0, to: web, reason: a}", Fail),
        (&to_unknown, "{from: 0.0.0.0/0, to: '*', except: [{to: ssh}], reason: a}", Unknown),
        (&to_unknown, "{from: 0.0.0.0/0, to: '*', reason: a}", Fail),
        (&to_unknown, "{from: 0.0.0.0/0, to: of-another-stack, reason: a}", Pass),
    ] {
        let request = PullRequest { denied, ..PullRequest::adding(&network(), std::slice::from_ref(new)) };
        assert_eq!(request.verdict(), verdict, "{denied}");
    }
}

#[test]
fn row_for_another_stack_is_a_note_unless_strict() {
    let new = [rule(json!({"cidr_blocks": ["10.0.0.0/8"]}))];
    let request =
        PullRequest { denied: "{from: staging, to: orders, reason: a}", ..PullRequest::adding(&network(), &new) };
    assert_eq!(request.verdict(), Pass);
    assert!(request.notes().contains("orders, staging"), "{}", request.notes());
    assert_eq!(request.strict().verdict(), Unknown);
}

#[test]
fn row_for_a_group_that_is_replaced_by_another_stays_unknown() {
    let before = [group("db", Some("sg-1"), "old", 22, "10.1.0.0/16")];
    let after = [group("other", None, "new", 22, "10.0.0.0/8")];
    let denied = "{from: 10.9.0.0/16, to: old, reason: audit}";
    assert_eq!(PullRequest { denied, ..PullRequest::between(&before, &after) }.verdict(), Unknown);
}

#[test]
fn data_source_names_a_source_group_of_another_stack() {
    let lookup = resource("data.aws_security_group.s", json!({"id": "sg-9", "name": "staging"}));
    let new = [lookup, rule(json!({"cidr_blocks": [], "source_security_group_id": "sg-9"}))];
    for (denied, verdict) in [
        ("{from: staging, to: web, reason: a}", Fail),
        ("{from: 0.0.0.0/0, to: web, except: [{from: staging}], reason: a}", Pass),
    ] {
        let request = PullRequest { denied, ..PullRequest::adding(&network(), &new) };
        assert_eq!((request.verdict(), request.notes()), (verdict, String::new()), "{denied}");
    }
}

#[test]
fn every_name_that_matches_no_group_is_noted() {
    let denied = "{from: a, to: b, reason: x}, {from: c, to: d, reason: x}, \
        {from: 0.0.0.0/0, to: '*', except: [{from: wbe}, {from: web, to: shh}], reason: x}";
    let notes = PullRequest { denied, ..PullRequest::adding(&network(), &[]) }.notes();
    assert!(notes.contains(": a, b, c, d;") && notes.ends_with(": shh, wbe"), "{notes}");
}

#[test]
fn database_that_becomes_public_behind_another_stacks_group_is_unknown() {
    let database = |kind: &str, is_public: bool| {
        let own_groups = json!({"vpc_security_group_ids": ["sg-9"]});
        let settings =
            if kind.ends_with("cluster_instance") { json!({"cluster_identifier": "shop"}) } else { own_groups };
        resource(&format!("{kind}.d"), with(json!({"id": "d", "publicly_accessible": is_public}), settings))
    };

    for kind in ["aws_db_instance", "aws_rds_cluster_instance", "aws_redshift_cluster"] {
        for (before, after) in [None, Some(false), Some(true)].into_iter().flat_map(|old| [(old, false), (old, true)]) {
            let existing = Vec::from_iter(before.map(|is_public| database(kind, is_public)));
            let request = PullRequest::between(&existing, &[database(kind, after)]);
            let expected = if after && before != Some(true) { Unknown } else { Pass };
            assert_eq!((request.verdict(), request.notes()), (expected, String::new()), "{kind}: {before:?}, {after}");
        }
    }
}
