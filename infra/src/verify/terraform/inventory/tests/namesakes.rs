//! Plans in which resources of several regions or providers have the same name.

use serde_json::{Value, json};

use super::pull_requests::network;
use super::stacks::PullRequest;
use super::{resource, with};
use crate::verify::finding::VerifyVerdict::{Fail, Pass, Unknown};

/// The ways in which a plan can say where a resource is. The last says nothing.
const PLACEMENTS: [fn(Value, &str) -> Value; 4] = [
    |one, region| with_value(one, "region", region),
    |one, region| with_value(one, "arn", &format!("arn:aws:rds:{region}:111122223333:name")),
    |one, region| with(one, json!({"provider_config_key": format!("aws.{region}")})),
    |one, _| one,
];

fn with_value(mut one: Value, name: &str, value: &str) -> Value {
    one["values"][name] = value.into();
    one
}

/// Returns a resource that exposes its users, a harmless one of the same name, and a new user of that name.
fn scenarios() -> [[Value; 3]; 4] {
    let database =
        json!({"publicly_accessible": true, "db_subnet_group_name": "shop", "vpc_security_group_ids": ["sg-4"]});
    let cluster =
        |group| json!({"cluster_identifier": "shop", "db_subnet_group_name": "d", "vpc_security_group_ids": [group]});
    let in_public_subnet =
        |more: Value| with(json!({"vpc_zone_identifier": ["subnet-1"], "subnet_id": "subnet-1"}), more);
    let pair = |kind: &str, [exposing, harmless]: [Value; 2], user: Value| {
        [resource(&format!("{kind}.a"), exposing), resource(&format!("{kind}.b"), harmless), user]
    };
    let ssh_from = |id, source| with_value(super::pull_requests::group(id, Some(id), "", 22, source), "name", "shop");
    [
        pair(
            "aws_db_subnet_group",
            ["subnet-1", "subnet-2"].map(|subnet| json!({"name": "shop", "subnet_ids": [subnet]})),
            resource("aws_db_instance.user", database),
        ),
        pair(
            "aws_rds_cluster",
            ["sg-4", "sg-1"].map(cluster),
            resource(
                "aws_rds_cluster_instance.user",
                json!({"cluster_identifier": "shop", "publicly_accessible": true}),
            ),
        ),
        pair(
            "aws_launch_template",
            ["sg-2", "sg-1"].map(|group| json!({"name": "shop", "vpc_security_group_ids": [group]})),
            resource("aws_autoscaling_group.user", in_public_subnet(json!({"launch_template": [{"name": "shop"}]}))),
        ),
        [
            ssh_from("sg-7", "0.0.0.0/0"),
            ssh_from("sg-8", "10.0.0.0/8"),
            resource("aws_instance.user", in_public_subnet(json!({"security_groups": ["shop"]}))),
        ],
    ]
}

#[test]
fn name_means_the_resource_of_the_same_region_and_else_the_worst() {
    for [exposing, harmless, user] in scenarios() {
        for (number, place) in PLACEMENTS.iter().enumerate() {
            for (region, is_reversed) in [("east", false), ("east", true), ("west", false), ("west", true)] {
                let mut namesakes = vec![place(exposing.clone(), "east"), place(harmless.clone(), "west")];
                namesakes.rotate_left(usize::from(is_reversed));
                let request = PullRequest::adding(&[network(), namesakes].concat(), &[place(user.clone(), region)]);

                let is_located = number + 1 < PLACEMENTS.len();
                let expected = if is_located && region == "west" { Pass } else { Fail };
                assert_eq!(request.verdict(), expected, "{user} in {region}, placement {number}, {is_reversed}");
            }
        }
    }
}

#[test]
fn harmless_namesake_elsewhere_does_not_stand_for_one_that_the_plan_lacks() {
    let [[_, harmless, user], ..] = scenarios();
    for place in &PLACEMENTS[..3] {
        let existing = [network(), vec![place(harmless.clone(), "west")]].concat();
        assert_eq!(PullRequest::adding(&existing, &[place(user.clone(), "east")]).verdict(), Unknown);
    }
}
