//! Plans with `aws_vpc_security_group_rules_exclusive`.

use serde_json::{Value, json};

use super::pull_requests::plan_between;
use super::{found, resource, ssh, with};

const DECLARED: &str = "001/aws_security_group.web/tcp/3389";
const BY_HAND: &str = "001/aws_security_group.web/tcp/22";

fn rule_resource(name: &str, port: u16, more: Value) -> Value {
    let values = json!({"security_group_id": "sg-1", "ip_protocol": "tcp", "from_port": port, "to_port": port,
        "cidr_ipv4": "0.0.0.0/0", "cidr_ipv6": null, "prefix_list_id": null, "referenced_security_group_id": null});
    resource(&format!("aws_vpc_security_group_ingress_rule.{name}"), with(values, more))
}

/// A group with a declared rule for RDP, and a rule for SSH that someone added by hand.
fn existing() -> Vec<Value> {
    let ingress = [ssh(Value::Null), ssh(json!({"from_port": 3389, "to_port": 3389}))];
    let group = resource("aws_security_group.web", json!({"id": "sg-1", "ingress": ingress, "egress": []}));
    vec![group, rule_resource("declared", 3389, json!({"id": "sgr-1"}))]
}

fn exclusive(changes: Value) -> Value {
    let values = with(json!({"security_group_id": "sg-1", "egress_rule_ids": []}), changes);
    resource("aws_vpc_security_group_rules_exclusive.web", values)
}

#[test]
fn rule_is_revoked_only_if_the_list_certainly_omits_it() {
    let both = format!("{BY_HAND} {DECLARED}");
    for (changes, adds_rule, expected) in [
        (json!({"ingress_rule_ids": ["sgr-1"]}), false, DECLARED),
        (json!({"ingress_rule_ids": []}), false, ""),
        (json!({"ingress_rule_ids": ["sgr-1", "sgr-2"]}), false, &both),
        (json!({"ingress_rule_ids": ["sgr-2"]}), false, BY_HAND),
        (json!({"ingress_rule_ids": ["sgr-1", null]}), true, DECLARED),
        (json!({"ingress_rule_ids": ["sgr-1", null]}), false, &both),
        (json!({"ingress_rule_ids": [], "security_group_id": "sg-2"}), false, &both),
        (json!({}), false, &both),
    ] {
        let new_rule = adds_rule.then(|| rule_resource("new", 22, json!({"cidr_ipv4": "10.0.0.0/8"})));
        let after = [existing(), vec![exclusive(changes.clone())], Vec::from_iter(new_rule)].concat();
        assert_eq!(found(&plan_between(&existing(), &after), &[]), expected, "{changes}, {adds_rule}");
    }
}

#[test]
fn list_that_the_plan_leaves_alone_revokes_nothing() {
    let all = [existing(), vec![exclusive(json!({"ingress_rule_ids": ["sgr-1"]}))]].concat();
    assert_eq!(found(&plan_between(&all, &all), &[]), format!("{BY_HAND} {DECLARED}"));
}
