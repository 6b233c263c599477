//! Plans in which Global Accelerator leads to a private instance whose group opens SSH to everyone.

use serde_json::{Value, json};

use super::load_balancers::{BALANCER, forwarding, with_open_instance};
use super::stacks::PullRequest;
use super::{resource, with};
use crate::verify::finding::VerifyVerdict::{self, Fail, Pass, Unknown};

fn accelerator(protocol: &str, (first, last): (u16, u16), endpoint: &str, overrides: &[(u16, u16)]) -> Vec<Value> {
    let ranges = json!([{"from_port": 443, "to_port": 443}, {"from_port": first, "to_port": last}]);
    let listener = json!({"id": "gl-1", "accelerator_arn": "ga-1", "protocol": protocol, "port_range": ranges});
    let overrides: Vec<Value> =
        overrides.iter().map(|(from, to)| json!({"listener_port": from, "endpoint_port": to})).collect();
    let group = json!({"listener_arn": "gl-1", "endpoint_configuration": [{"endpoint_id": endpoint}], "port_override": overrides});
    vec![
        resource("aws_globalaccelerator_accelerator.a", json!({"id": "ga-1", "enabled": true})),
        resource("aws_globalaccelerator_listener.l", listener),
        resource("aws_globalaccelerator_endpoint_group.g", group),
    ]
}

fn verdict_of_adding(new: &[Value]) -> VerifyVerdict {
    PullRequest::adding(&with_open_instance(), new).verdict()
}

#[test]
fn instance_is_exposed_exactly_if_some_port_is_delivered_to_ssh() {
    let ports = 20..=24;
    for (first, last) in ports.clone().flat_map(|first| (first..=24).map(move |last| (first, last))) {
        let overrides = (first..=last).flat_map(|from| [22, 8000].map(|to| vec![(from, to)]));
        for overrides in overrides.chain([Vec::new()]) {
            let delivered = |port: u16| overrides.iter().find(|(from, _)| *from == port).map_or(port, |(_, to)| *to);
            let expected = if (first..=last).any(|port| delivered(port) == 22) { Fail } else { Pass };

            let plan = |protocol| accelerator(protocol, (first, last), "i-1", &overrides);
            assert_eq!(verdict_of_adding(&plan("TCP")), expected, "{first}-{last} {overrides:?}");
            assert_eq!(verdict_of_adding(&plan("UDP")), Pass, "{first}-{last} {overrides:?}");
        }
    }
}

#[test]
fn enabling_an_accelerator_is_reported_and_a_missing_listener_may_have_any_port() {
    let enabled = [with_open_instance(), accelerator("TCP", (22, 22), "i-1", &[])].concat();
    let mut disabled = enabled.clone();
    disabled[with_open_instance().len()]["values"]["enabled"] = json!(false);

    assert_eq!(PullRequest::between(&disabled, &enabled).verdict(), Fail);
    assert_eq!(PullRequest::between(&enabled, &enabled).verdict(), Pass);
    assert_eq!(verdict_of_adding(&accelerator("TCP", (80, 80), "i-1", &[])[2..]), Unknown);
}

#[test]
fn accelerator_opens_those_listeners_of_an_internal_load_balancer_that_it_leads_to() {
    let existing =
        [with_open_instance(), forwarding(&[(BALANCER, json!({"internal": true, "subnets": ["subnet-2"]}))])];
    for (port, verdict) in [(2222, Fail), (22, Pass)] {
        let request = PullRequest::adding(&existing.concat(), &accelerator("TCP", (port, port), "lb-1", &[]));
        assert_eq!(request.verdict(), verdict, "{port}");
    }
}

#[test]
fn custom_routing_may_reach_every_instance_of_its_subnet() {
    for (subnet, port, verdict) in [("subnet-2", 22, Unknown), ("subnet-2", 23, Pass), ("subnet-1", 22, Pass)] {
        let ports = json!({"destination_configuration": [{"from_port": port, "to_port": port, "protocols": ["TCP"]}]});
        let values = with(ports, json!({"endpoint_configuration": [{"endpoint_id": subnet}]}));
        let group = resource("aws_globalaccelerator_custom_routing_endpoint_group.g", values);
        assert_eq!(verdict_of_adding(&[group]), verdict, "{subnet} {port}");
    }
}
