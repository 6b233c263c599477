//! Plans whose launch templates, load balancers and targets are in other units or stacks, or are looked up.

use serde_json::{Value, json};

use super::load_balancers::{BALANCER, TARGET_GROUP, existing, forwarding, with_open_instance};
use super::pull_requests::{network, plan_between};
use super::stacks::{PullRequest, scaling_group};
use super::{UndecidedBlocks, read_unit, resource};
use crate::verify::exposure::{unseen_group_notes, verify_changes};
use crate::verify::finding::VerifyVerdict::{Fail, Pass, Unknown};

fn template(public: &str, group: &str) -> Value {
    let interface = json!({"security_groups": [group], "associate_public_ip_address": public});
    resource("aws_launch_template.t", json!({"id": "lt-1", "name": "workers", "network_interfaces": [interface]}))
}

fn looked_up(managed: &Value) -> Value {
    resource(&format!("data.{}", managed["address"].as_str().expect("an address")), managed["values"].clone())
}

fn assert_only_noted(request: PullRequest, place: &str) {
    assert_eq!(request.verdict(), Pass);
    assert!(request.notes().contains(place), "{}", request.notes());
    assert_eq!(request.strict().verdict(), Unknown);
}

#[test]
fn units_in_any_order_get_the_verdict_of_a_single_plan() {
    let versions = [("false", "sg-2"), ("true", "sg-2"), ("", "sg-2"), ("true", "sg-1")]
        .map(|(public, group)| template(public, group));
    let mut failures = 0;
    for reference in [json!({"id": "lt-1"}), json!({"name": "workers"})] {
        let fleet = scaling_group(&reference);
        for (old, new) in versions.iter().flat_map(|old| versions.iter().map(move |new| (old, new))) {
            let whole = |template: &Value| [network(), vec![template.clone(), fleet.clone()]].concat();
            let expected = PullRequest::between(&whole(old), &whole(new)).verdict();
            failures += usize::from(expected == Fail);

            // The fleet's data source still shows the old template.
            let user = [fleet.clone(), looked_up(old)];
            let plans = [
                plan_between(&network(), &network()),
                plan_between(std::slice::from_ref(old), std::slice::from_ref(new)),
                plan_between(&user, &user),
            ];
            for order in [[0, 1, 2], [2, 1, 0], [2, 0, 1]] {
                let read = |unit: usize| {
                    read_unit(&plans[unit].to_string(), &unit.to_string(), &[], UndecidedBlocks::TurnedOff)
                };
                let [first, second, third] = order.map(|unit| read(unit).expect("a plan"));
                let inventory = first.merge(second).merge(third).inventory;

                assert_eq!(verify_changes(&inventory, &[]).verdict, expected, "{old} {new} {order:?}");
                assert_eq!(unseen_group_notes(&inventory, &[], true), [""; 0], "{old} {new} {order:?}");
            }
        }
    }
    assert_eq!(failures, 8);
}

#[test]
fn template_that_turns_public_without_a_visible_user_is_a_note() {
    let version = |public| [network(), vec![template(public, "sg-2")]].concat();
    assert_only_noted(PullRequest::between(&version("false"), &version("true")), "aws_launch_template.t");

    for after in ["true", "false"] {
        assert_eq!(PullRequest::between(&version("true"), &version(after)).strict().verdict(), Pass, "{after}");
    }
}

#[test]
fn new_user_is_judged_by_the_template_that_it_looks_up() {
    let instance = resource("aws_instance.a", json!({"launch_template": [{"id": "lt-1"}], "subnet_id": "subnet-1"}));
    for user in [scaling_group(&json!({"id": "lt-1"})), instance] {
        for (public, verdict) in [("true", Fail), ("false", Pass)] {
            let new = [user.clone(), looked_up(&template(public, "sg-2"))];
            assert_eq!(PullRequest::adding(&network(), &new).strict().verdict(), verdict, "{user}");
        }
        assert_only_noted(PullRequest::adding(&network(), &[user]), "a launch template");
    }
}

#[test]
fn listener_is_followed_through_what_the_plan_looks_up() {
    let with_lookups = |balancer: Value| {
        let mut parts = forwarding(&[(BALANCER, balancer)]);
        for part in [BALANCER, TARGET_GROUP] {
            parts[part] = looked_up(&parts[part]);
        }
        PullRequest::adding(&with_open_instance(), &parts)
    };
    assert_eq!(with_lookups(json!({})).verdict(), Fail);
    assert_eq!(with_lookups(json!({"internal": true})).strict().verdict(), Pass);
    assert_only_noted(with_lookups(json!({"security_groups": ["sg-9"]})), "aws_lb_listener.l");
    assert_only_noted(with_lookups(json!({"id": "lb-other"})), "a load balancer");
}

#[test]
fn unrelated_group_does_not_block_a_listener() {
    assert_only_noted(PullRequest::adding(&network(), &forwarding(&[])), "aws_lb_listener.l");
}

#[test]
fn senders_that_the_balancer_admits_decide_the_severity() {
    for (senders, verdict) in [("198.51.100.16/28", Pass), ("8.0.0.0/10", Fail), ("0.0.0.0/0", Fail)] {
        let parts = forwarding(&[(BALANCER, json!({"security_groups": ["sg-5"]}))]);
        let request =
            PullRequest::adding(&[existing("sg-2", senders), vec![parts[BALANCER].clone()]].concat(), &parts[1..]);

        assert_eq!(request.verdict(), verdict, "{senders}");
        assert_eq!(request.opened(), [format!("tcp/22 from {senders} to aws_instance.i")]);
    }
}
