//! Plans in which a network load balancer forwards the internet's packets to targets without a public address.
//!
//! Unless a test says otherwise, the target is an instance in the private subnet, whose group opens SSH to everyone.

use serde_json::{Value, json};

use super::pull_requests::{group, instance, network, plan_between};
use super::stacks::PullRequest;
use super::{UndecidedBlocks, read_unit, resource, rule, with};
use crate::verify::exposure::{verify, verify_changes};
use crate::verify::finding::VerifyVerdict::{Fail, Pass, Unknown};

pub(super) const BALANCER: usize = 0;
const LISTENER: usize = 1;
pub(super) const TARGET_GROUP: usize = 2;
const ATTACHMENT: usize = 3;

/// A public load balancer without groups that forwards port 2222 to SSH, with changes to the values of its parts.
pub(super) fn forwarding(changes: &[(usize, Value)]) -> Vec<Value> {
    let balancer = json!({"id": "lb-1", "load_balancer_type": "network", "internal": false, "subnets": ["subnet-1"]});
    let action = json!({"type": "forward", "target_group_arn": "tg-1"});
    let listener = json!({"load_balancer_arn": "lb-1", "protocol": "TCP", "port": 2222, "default_action": [action]});
    let mut parts = vec![
        resource("aws_lb.l", balancer),
        resource("aws_lb_listener.l", listener),
        resource(
            "aws_lb_target_group.t",
            json!({"id": "tg-1", "protocol": "TCP", "port": 22, "target_type": "instance"}),
        ),
        resource("aws_lb_target_group_attachment.a", json!({"target_group_arn": "tg-1", "target_id": "i-1"})),
    ];
    for (part, values) in changes {
        parts[*part]["values"] = with(parts[*part]["values"].take(), values.clone());
    }
    parts
}

/// The network with a private instance in this group, and a group that opens port 2222 to these sources.
pub(super) fn existing(target_group: &str, balancer_sources: &str) -> Vec<Value> {
    let own =
        vec![instance("subnet-2", false, target_group), group("front", Some("sg-5"), "front", 2222, balancer_sources)];
    [network(), own].concat()
}

pub(super) fn with_open_instance() -> Vec<Value> {
    existing("sg-2", "0.0.0.0/0")
}

#[test]
fn finding_names_the_target_and_the_listener() {
    let request = PullRequest::adding(&with_open_instance(), &forwarding(&[]));
    assert_eq!(request.opened(), ["tcp/22 from 0.0.0.0/0 to aws_instance.i"]);

    for report in [verify_changes(&request.inventory(), &[]), verify(&request.inventory(), &[])] {
        let finding = report.findings.iter().find(|one| one.resource.id == "sg-2").expect("a finding");
        assert!(finding.summary.ends_with("arrives at aws_instance.i through aws_lb_listener.l"), "{finding:?}");
    }
}

#[test]
fn every_part_of_the_path_must_let_the_packet_pass() {
    let weighted = json!({"target_group_arn": null, "forward": [{"target_group": [{"arn": "tg-9"}, {"arn": "tg-1"}]}]});
    for (part, values, verdict) in [
        (BALANCER, json!({"internal": true}), Pass),
        (BALANCER, json!({"subnets": ["subnet-2"]}), Pass),
        (BALANCER, json!({"subnets": ["subnet-9"]}), Unknown),
        (BALANCER, json!({"security_groups": ["sg-1"]}), Pass),
        (BALANCER, json!({"security_groups": ["sg-9"]}), Unknown),
        (LISTENER, json!({"protocol": "UDP"}), Pass),
        (LISTENER, json!({"protocol": "TCP_UDP"}), Fail),
        (LISTENER, json!({"default_action": [weighted]}), Fail),
        (TARGET_GROUP, json!({"port": 443}), Pass),
        (TARGET_GROUP, json!({"port": null}), Unknown),
        (ATTACHMENT, json!({"port": 443}), Pass),
    ] {
        let request = PullRequest::adding(&with_open_instance(), &forwarding(&[(part, values.clone())]));
        assert_eq!(request.verdict(), verdict, "{values}");
    }
}

#[test]
fn group_of_the_balancer_limits_the_senders() {
    let parts = forwarding(&[(BALANCER, json!({"security_groups": ["sg-5"]}))]);
    let request = PullRequest::adding(&existing("sg-2", "8.8.8.0/24"), &parts);
    assert_eq!(request.opened()[0], "tcp/2222 from 8.8.8.0/24 to aws_lb.l");
    assert!(request.opened()[1].starts_with("tcp/22 from") && request.opened()[1].contains("8.8.8.0/24"));
}

#[test]
fn any_new_part_opens_the_path_and_an_existing_path_opens_nothing() {
    let all = [with_open_instance(), forwarding(&[])].concat();
    assert_eq!(PullRequest::adding(&all, &[]).verdict(), Pass);

    for part in [LISTENER, ATTACHMENT] {
        let mut without = forwarding(&[]);
        without.remove(part);
        assert_eq!(PullRequest::between(&[with_open_instance(), without].concat(), &all).verdict(), Fail, "{part}");
    }
}

#[test]
fn scaling_groups_and_services_are_targets_too() {
    let template = resource("aws_launch_template.t", json!({"id": "lt-1", "vpc_security_group_ids": ["sg-2"]}));
    let scaling = |more: Value| {
        let values = json!({"name": "a", "launch_template": [{"id": "lt-1"}], "vpc_zone_identifier": ["subnet-2"]});
        resource("aws_autoscaling_group.a", with(values, more))
    };
    let attachment = json!({"autoscaling_group_name": "a", "lb_target_group_arn": "tg-1"});
    let service = json!({
        "network_configuration": [{"security_groups": ["sg-2"], "subnets": ["subnet-2"]}],
        "load_balancer": [{"target_group_arn": "tg-1", "container_port": 22}],
    });
    for targets in [
        vec![scaling(json!({"target_group_arns": ["tg-1"]}))],
        vec![scaling(json!({"traffic_source": [{"identifier": "tg-1"}]}))],
        vec![scaling(json!({})), resource("aws_autoscaling_attachment.a", attachment)],
        vec![resource("aws_ecs_service.s", service)],
    ] {
        let new = [&forwarding(&[])[..ATTACHMENT], std::slice::from_ref(&template), &targets].concat();
        assert_eq!(PullRequest::adding(&network(), &new).verdict(), Fail, "{targets:?}");
    }
}

#[test]
fn rule_that_admits_the_balancer_admits_its_clients_to_administration_ports() {
    for (port, settings, verdict) in [
        (22, json!({}), Pass),
        (22, json!({"preserve_client_ip": "false"}), Fail),
        (22, json!({"target_type": "ip"}), Fail),
        (22, json!({"target_type": "ip", "preserve_client_ip": "true"}), Pass),
        (8443, json!({"target_type": "ip"}), Pass),
    ] {
        let inside = group("inside", Some("sg-6"), "inside", port, "10.0.0.0/16");
        let parts = forwarding(&[(TARGET_GROUP, with(settings.clone(), json!({"port": port})))]);
        let request = PullRequest::adding(&[existing("sg-6", "0.0.0.0/0"), vec![inside]].concat(), &parts);
        assert_eq!(request.verdict(), verdict, "{port} {settings}");
    }
}

#[test]
fn reference_to_the_balancers_group_admits_its_clients() {
    let before =
        [existing("sg-1", "0.0.0.0/0"), forwarding(&[(BALANCER, json!({"security_groups": ["sg-5"]}))])].concat();
    let reference = rule(json!({"cidr_blocks": [], "source_security_group_id": "sg-5"}));
    let request = PullRequest::adding(&before, std::slice::from_ref(&reference));
    assert_eq!(request.verdict(), Fail);

    // Another member of the target's group is not behind the listener.
    let other = resource("aws_instance.other", json!({"subnet_id": "subnet-1", "vpc_security_group_ids": ["sg-1"]}));
    let request = PullRequest::adding(&[before, vec![reference]].concat(), &[other]);
    assert_eq!(request.opened(), ["tcp/443 from 0.0.0.0/0 to aws_instance.other"]);
}

#[test]
fn target_of_another_stack_is_a_note_unless_strict() {
    let request = PullRequest::adding(&[], &forwarding(&[]));
    assert_eq!(request.verdict(), Pass);
    assert!(request.notes().contains("aws_lb_listener.l"), "{}", request.notes());
    assert_eq!(request.strict().verdict(), Unknown);
}

#[test]
fn balancer_of_one_unit_reaches_the_target_of_another() {
    let read = |unit, plan: Value| read_unit(&plan.to_string(), unit, &[], UndecidedBlocks::TurnedOff).expect("a plan");
    let servers = read("servers", plan_between(&with_open_instance(), &with_open_instance()));
    let edge = read("edge", plan_between(&[], &forwarding(&[])));
    assert_eq!(verify_changes(&servers.merge(edge).inventory, &[]).verdict, Fail);
}

#[test]
fn address_means_the_target_of_the_same_region_unless_it_is_outside_the_vpc() {
    let located = |name: &str, region: &str, group: &str| {
        let values = json!({"id": name, "region": region, "private_ip": "10.0.0.9", "subnet_id": "subnet-2",
            "associate_public_ip_address": false, "vpc_security_group_ids": [group]});
        resource(&format!("aws_instance.{name}"), values)
    };
    for (has_local_namesake, zone, verdict) in
        [(false, None, Fail), (false, Some("all"), Fail), (true, None, Pass), (true, Some("all"), Fail)]
    {
        let mut existing = [network(), vec![located("open", "west", "sg-2")]].concat();
        existing.extend(has_local_namesake.then(|| located("closed", "east", "sg-1")));
        let attachment = json!({"region": "east", "target_id": "10.0.0.9", "availability_zone": zone});

        let request = PullRequest::adding(&existing, &forwarding(&[(ATTACHMENT, attachment)]));
        assert_eq!(request.verdict(), verdict, "{has_local_namesake} {zone:?}");
    }
}
