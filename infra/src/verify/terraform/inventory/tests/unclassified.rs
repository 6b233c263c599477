//! Plans with resources whose use of groups or ports cannot be read, and findings whose severity is not known.

use serde_json::{Value, json};

use super::pull_requests::{group, instance, network};
use super::stacks::PullRequest;
use super::{resource, with};
use crate::verify::exposure::verify_changes;
use crate::verify::finding::Severity::{Critical, High};
use crate::verify::finding::VerifyVerdict::{self, Pass, Unknown};

/// The verdicts for a resource that is new, changed, only tagged, unchanged and deleted.
fn verdicts(kind: &str, values: &Value) -> [VerifyVerdict; 5] {
    let version = |size: u8, team: &str| {
        let values = with(json!({"id": "x", "size": size, "tags": {"Team": team}}), values.clone());
        [network(), vec![resource(&format!("{kind}.x"), values)]].concat()
    };
    let old = version(1, "a");
    let edits =
        [(&network(), &old), (&old, &version(2, "a")), (&old, &version(1, "b")), (&old, &old), (&old, &network())];
    edits.map(|(before, after)| PullRequest::between(before, after).verdict())
}

const IF_NEW_OR_CHANGED: [VerifyVerdict; 5] = [Unknown, Unknown, Pass, Pass, Pass];

#[test]
fn unknown_type_counts_if_it_is_new_or_changed_and_refers_to_an_open_group() {
    for (id, expected) in [("sg-2", IF_NEW_OR_CHANGED), ("sg-1", [Pass; 5]), ("sg-of-another-stack", [Pass; 5])] {
        for values in [
            json!({"firewall": id}),
            json!({"a": [{"b": [{}, {"c": [id]}]}]}),
            json!({"definition": format!(r#"{{"SecurityGroups":["sg-0","{id}"]}}"#)}),
            json!({"group": format!("arn:aws:ec2:us-east-1:111122223333:security-group/{id}")}),
        ] {
            assert_eq!(verdicts("aws_future_service", &values), expected, "{values}");
            assert_eq!(verdicts("aws_iam_policy", &values), [Pass; 5], "{values}");
        }
        assert_eq!(verdicts("aws_opsworks_instance", &json!({"security_group_ids": [id]})), expected, "{id}");
        assert_eq!(verdicts("aws_future_service", &json!({"description": id})), [Pass; 5]);
    }
}

#[test]
fn group_in_an_unknown_value_is_found_in_the_configuration() {
    for (group, verdict) in [("ssh", Unknown), ("web", Pass)] {
        let references = [format!("aws_security_group.{group}.id"), "aws_subnet.new.id".to_owned()];
        let expressions = json!({"expressions": {"network": [{"groups": {"references": references}}]}});
        let new = with(resource("aws_future_service.x", json!({"network": [{}]})), expressions);

        let mut request = PullRequest::adding(&network(), &[new]);
        request.plan["resource_changes"][network().len()]["change"]["after_unknown"] =
            json!({"network": [{"groups": true}]});
        assert_eq!(request.verdict(), verdict, "{group}");
    }
}

#[test]
fn ports_out_of_sight_count_if_their_resource_is_new_or_changed() {
    let url = "https://example.com/groups.yaml";
    for (kind, values, is_hidden) in [
        ("aws_cloudformation_stack", json!({"template_url": url}), true),
        ("aws_cloudformation_stack_set", json!({"template_url": url}), true),
        ("aws_cloudformation_stack", json!({"template_url": url, "template_body": "Type: AWS::S3::Bucket"}), true),
        ("aws_cloudformation_stack", json!({"template_body": "Type: AWS::CloudFormation::Stack"}), true),
        ("aws_cloudformation_stack", json!({"template_body": "Type: AWS::S3::Bucket"}), false),
        ("aws_servicecatalog_provisioned_product", json!({}), true),
        ("aws_serverlessapplicationrepository_cloudformation_stack", json!({}), true),
        ("aws_lightsail_instance_public_ports", json!({"instance_name": "a"}), true),
        ("aws_lightsail_instance", json!({"name": "a"}), true),
        ("aws_lightsail_database", json!({"publicly_accessible": true}), true),
        ("aws_lightsail_database", json!({"publicly_accessible": false}), false),
        ("aws_gamelift_fleet", json!({"ec2_inbound_permission": [{"from_port": 22}]}), true),
        ("aws_gamelift_fleet", json!({"ec2_inbound_permission": []}), false),
    ] {
        assert_eq!(verdicts(kind, &values), if is_hidden { IF_NEW_OR_CHANGED } else { [Pass; 5] }, "{kind} {values}");
    }
}

#[test]
fn open_database_port_may_be_critical_unless_its_users_are_known_to_be_private() {
    let [closed, open] = ["10.0.0.0/8", "0.0.0.0/0"].map(|source| group("g", Some("sg-7"), "g", 5432, source));
    let unassigned = json!({"subnet_id": "subnet-1", "public_ip": "192.0.2.1", "vpc_security_group_ids": [null]});
    for (user, worst) in [
        (instance("subnet-2", false, "sg-7"), High),
        (resource("aws_lambda_function.f", json!({"vpc_config": [{"security_group_ids": ["sg-7"]}]})), High),
        (resource("aws_future_service.x", json!({"firewall": "sg-7"})), Critical),
        (resource("aws_instance.i", unassigned), Critical),
    ] {
        let [before, after] = [&closed, &open].map(|group| [network(), vec![group.clone(), user.clone()]].concat());
        let request = PullRequest::between(&before, &after);
        let severities = |request: &PullRequest| {
            let finding = verify_changes(&request.inventory(), &[]).findings.remove(0);
            (finding.severity, finding.worst_severity())
        };

        assert_eq!(severities(&request), (High, worst), "{user}");
        assert_eq!(severities(&request.strict()), (High, Critical), "another stack may use the group: {user}");
    }
}
