//! What a terminal shows of a cluster's life in AWS, and that `status` names drift in every format.

use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::{AwsTestBed, DOWN, PLAN, UP};
use crate::proxy::{FaultEffect, FaultRule, Trigger};
use crate::terminal::{ROWS, TerminalRun, WIDTHS, mask};

const STATUS: &str = "cluster status";

/// Opens SSH to the nodes, stops one of them and deletes the flow log. Returns the rule's id.
fn drift(bed: &AwsTestBed) -> String {
    let inventory = bed.inventory();
    bed.client().ec2("StopInstances", &[("InstanceId.1", inventory.id("kvstore-dev-node-a1"))]).xml();
    bed.client().ec2("DeleteFlowLogs", &[("FlowLogId.1", inventory.id("kvstore-dev-fl-vpc"))]).xml();

    let rule = [
        ("GroupId", inventory.id("kvstore-dev-sg-nodes")),
        ("IpPermissions.1.IpProtocol", "tcp"),
        ("IpPermissions.1.FromPort", "22"),
        ("IpPermissions.1.ToPort", "22"),
        ("IpPermissions.1.IpRanges.1.CidrIp", "0.0.0.0/0"),
    ];
    bed.client().ec2("AuthorizeSecurityGroupIngress", &rule).value("securityGroupRuleId")
}

#[test]
#[ignore = "deep: aws-commands"]
fn plan_up_status_and_verify_fit_one_screen_and_down_names_everything() {
    let Some(bed) = AwsTestBed::start() else { return };
    for columns in WIDTHS {
        let pin = |name: &str, line: &str, exit: i32| {
            let screen = TerminalRun::start(&bed.command(line), columns).exits(exit);
            // The plan that `up` begins with has a screen of its own.
            let last_screen = screen.split_once(" ✔ resources").map_or(screen.as_str(), |(_plan, result)| result);
            assert!(last_screen.lines().count() < usize::from(ROWS), "{line}:\n{screen}");
            insta::assert_snapshot!(format!("{name}_{columns}"), mask(&screen));
        };
        pin("plan", PLAN, 10);
        pin("up", UP, 0);
        pin("status", STATUS, 0);

        drift(&bed);
        pin("status_drifted", STATUS, 10);
        pin("verify_drifted", "verify", 10);
        pin("plan_drifted", PLAN, 10);

        let planned: Value =
            serde_json::from_str(&bed.kvctl(&format!("{DOWN} --dry-run -o json")).stdout).expect("a document");
        let mut down = TerminalRun::start(&bed.command(&DOWN.replace(" --yes", "")), columns);
        down.wait_for("type kvstore-dev:");
        down.type_keys("kvstore-dev\n");
        let screen = down.exits(0);
        for step in planned["steps"].as_array().expect("steps") {
            assert!(screen.replace('\n', "").contains(step["name"].as_str().expect("a name")), "{step}:\n{screen}");
        }
        insta::assert_snapshot!(format!("down_{columns}"), mask(&screen));
        bed.clear();
    }
}

#[test]
fn ctrl_c_is_answered_while_running_steps_finish() {
    let Some(bed) = AwsTestBed::start() else { return };
    let effect = FaultEffect::AnswerLate(Duration::from_secs(6));
    bed.proxy.reset(vec![FaultRule { actions: "CreateVpc", when: Trigger::First(1), effect }], 0);
    let mut up = TerminalRun::start(&bed.command(UP), 100);
    up.wait_for("vpc  0/1 (2 s)");
    up.type_keys("\x03");

    let screen = up.exits(130);
    assert!(screen.contains("\nstopping after the current step; press Ctrl-C again"), "{screen}");
}

#[test]
fn verbose_plan_lists_every_creation_as_a_pipe_does() {
    let Some(bed) = AwsTestBed::start() else { return };
    let creations = |text: &str| text.lines().filter(|line| line.starts_with("  create ")).count();
    let piped = bed.kvctl(PLAN).stdout;
    assert!(piped.contains(&format!(": {} to create", creations(&piped))), "{piped}");

    let screen = TerminalRun::start(&bed.command(&format!("{PLAN} --verbose")), 100).exits(10);
    assert_eq!(creations(&screen), creations(&piped), "{screen}");
}

#[test]
#[ignore = "deep: aws-commands"]
fn status_names_differences_and_ids_in_json_and_in_a_pipe() {
    let Some(bed) = AwsTestBed::start() else { return };
    let up: Value = serde_json::from_str(&bed.kvctl(&format!("{UP} -o json")).exits(0).stdout).expect("a document");
    let inventory = bed.inventory();
    let rule = drift(&bed);

    let status: Value =
        serde_json::from_str(&bed.kvctl(&format!("{STATUS} -o json")).exits(10).stdout).expect("a document");
    assert!(status["endpoint"].is_string() && status["endpoint"] == up["endpoint"], "{status}");
    assert_eq!(status["vpc_id"], inventory.id("kvstore-dev-vpc"));
    let group = json!({ "role": "nodes", "name": "kvstore-dev-sg-nodes", "id": inventory.id("kvstore-dev-sg-nodes") });
    assert_eq!(status["security_groups"][2], group);
    let instance = json!({ "node": "b1", "id": inventory.id("kvstore-dev-node-b1"), "address": "10.0.32.11" });
    assert_eq!(status["instances"][1], instance);
    let detail = "kvstore-dev-sg-nodes allows tcp/22 from 0.0.0.0/0";
    let extra = json!({ "state": "extra", "kind": "security_group_rule", "name": rule, "id": rule, "detail": detail });
    assert_eq!(status["differences"][0], extra);

    let piped = bed.kvctl(STATUS).stdout;
    for text in [&rule, detail, inventory.id("kvstore-dev-vpc"), "flow log kvstore-dev-fl-vpc", "\nsubnets "] {
        assert!(piped.contains(text), "{text}: {piped}");
    }
}
