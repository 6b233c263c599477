//! Generates a plan from each row of the table of types. Its group opens SSH already, so only the resource is new.
//!
//! kvctl's tests with Terraform compare the table with the provider's schema, and check plans that Terraform made.

use serde_json::{Value, json};

use super::super::resource_types::{FixedAddressing, PublicRule, ResourceType, TABLE, split_condition};
use super::pull_requests::network;
use super::resource;
use super::stacks::PullRequest;
use crate::verify::finding::VerifyVerdict::{self, Fail, Pass, Unknown};

const OPEN_GROUP: &str = "sg-2";
const WEB_GROUP: &str = "sg-1";
const PUBLIC_SUBNET: &str = "subnet-1";
const PRIVATE_SUBNET: &str = "subnet-2";

/// One way to write a resource of a type.
#[derive(Debug, Clone, Copy)]
struct Variant<'a> {
    kind: &'a str,
    group: &'a str,
    subnet: &'a str,
    /// Selects among the row's attributes for groups and subnets.
    attribute: usize,
    condition: Option<&'a str>,
}

fn set(values: &mut Value, row: &ResourceType, path: &str, value: Value) {
    let mut steps: Vec<&str> = row.block.iter().flat_map(|block| block.split('.')).chain(path.split('.')).collect();
    let name = steps.pop().expect("a name");
    let mut parent = values;
    for block in steps {
        if parent[block].is_null() {
            parent[block] = json!([{}]);
        }
        parent = &mut parent[block][0];
    }
    parent[name] = value;
}

fn set_id(values: &mut Value, row: &ResourceType, attributes: &[String], index: usize, id: &str) {
    if let Some(attribute) = attributes.get(index).or(attributes.first()) {
        let is_single = attribute.ends_with("_id") || attribute.ends_with("_group");
        set(values, row, attribute, if is_single { json!(id) } else { json!([id]) });
    }
}

impl Variant<'_> {
    /// The resource, and the subnet group, cluster, template or scaling group that it needs.
    fn resources(self) -> Vec<Value> {
        let row = &TABLE.types[self.kind];
        let (mut values, mut all) = (json!({}), Vec::new());
        set_id(&mut values, row, &row.groups, self.attribute, self.group);
        set_id(&mut values, row, &row.subnets, self.attribute, self.subnet);
        if let Some((attribute, wanted)) = self.condition.map(split_condition) {
            let flag_or_text = |text: &str| text.parse::<bool>().map_or(json!(text), Value::from);
            set(&mut values, row, attribute, wanted.map_or(json!(true), flag_or_text));
        }

        let subnet_group_of = |row: &ResourceType, values: &mut Value, all: &mut Vec<Value>| {
            let Some((attribute, kind)) = &row.subnet_group else { return };
            values[attribute] = json!("own");
            all.push(resource(&format!("{kind}.own{}", all.len()), json!({"id": "own", "subnet_ids": [self.subnet]})));
        };
        subnet_group_of(row, &mut values, &mut all);
        if let Some((attribute, kind)) = &row.cluster {
            values[attribute] = json!("cluster");
            let mut cluster = json!({"id": "cluster", "vpc_security_group_ids": [self.group]});
            subnet_group_of(&TABLE.types[kind], &mut cluster, &mut all);
            all.push(resource(&format!("{kind}.cluster"), cluster));
        } else if row.groups.is_empty() {
            values["launch_template"] = json!([{"id": "lt-1"}]);
            all.push(resource("aws_launch_template.t", json!({"id": "lt-1", "vpc_security_group_ids": [self.group]})));
        }

        if self.kind.starts_with("aws_launch_") {
            values["id"] = json!("own");
            let named = if self.kind.ends_with("template") { json!([{"id": "own"}]) } else { json!("own") };
            let user = json!({self.kind.trim_start_matches("aws_"): named, "vpc_zone_identifier": [self.subnet]});
            all.push(resource("aws_autoscaling_group.user", user));
        }
        all.push(resource(&format!("{}.new", self.kind), values));
        all
    }

    #[track_caller]
    fn gives(self, expected: VerifyVerdict) {
        assert_eq!(PullRequest::adding(&network(), &self.resources()).strict().verdict(), expected, "{self:?}");
    }
}

#[test]
fn each_type_is_reported_exactly_if_it_is_public_behind_an_open_group() {
    let mut public_types = 0;
    // Rules and attachments have readers of their own, which need more attributes. `pull_requests` tests those.
    let has_own_reader =
        |kind: &str| kind.ends_with("_sg_attachment") || (kind.contains("security_group") && kind.ends_with("_rule"));
    for (kind, row) in TABLE.types.iter().filter(|(kind, _)| !has_own_reader(kind)) {
        let shows_subnets = !row.subnets.is_empty() || row.subnet_group.is_some() || row.cluster.is_some();
        let shows_subnets = shows_subnets || kind.starts_with("aws_launch_");
        let when_public = if shows_subnets { Fail } else { Unknown };

        let mut cases = Vec::new();
        let otherwise = match &row.public {
            PublicRule::Fixed(fixed) => *fixed,
            PublicRule::Conditional(all) => {
                let lists = [(&all.public_if, when_public), (&all.maybe, Unknown), (&all.unless, Pass)];
                for (conditions, verdict) in lists {
                    cases.extend(conditions.iter().map(|condition| (Some(condition.as_str()), verdict)));
                }
                all.otherwise
            }
        };
        cases.push(match otherwise {
            FixedAddressing::Never => (None, Pass),
            FixedAddressing::Unknown => (None, Unknown),
            FixedAddressing::Always | FixedAddressing::Subnet => (None, when_public),
        });
        public_types += usize::from(cases.iter().any(|(_, verdict)| *verdict != Pass));

        for attribute in 0..row.groups.len().max(row.subnets.len()).max(1) {
            for &(condition, verdict) in &cases {
                let variant = Variant { kind, group: OPEN_GROUP, subnet: PUBLIC_SUBNET, attribute, condition };
                variant.gives(verdict);
                Variant { group: WEB_GROUP, ..variant }.gives(Pass);
                if shows_subnets {
                    Variant { subnet: PRIVATE_SUBNET, ..variant }.gives(Pass);
                }
            }
        }
    }
    assert!(public_types > 40, "{public_types}");
}

#[test]
fn turning_a_condition_on_is_reported_and_turning_it_off_is_not() {
    for (kind, row) in TABLE.types.iter().filter(|(_, row)| !row.launches_instances()) {
        let PublicRule::Conditional(conditions) = &row.public else { continue };
        for condition in &conditions.public_if {
            let private = conditions.unless.first().map(String::as_str);
            let [off, on] = [private, Some(condition)].map(|condition| {
                let variant = Variant { kind, group: OPEN_GROUP, subnet: PUBLIC_SUBNET, attribute: 0, condition };
                [network(), variant.resources()].concat()
            });

            assert_ne!(PullRequest::between(&off, &on).verdict(), Pass, "{kind}");
            assert_eq!(PullRequest::between(&on, &off).verdict(), Pass, "{kind}");
            assert_eq!(PullRequest::between(&on, &on).verdict(), Pass, "{kind}");
        }
    }
}

#[test]
fn every_block_counts_and_a_public_resource_without_groups_has_the_default_one() {
    let launch = |group: &str| json!({"vpc_security_group_ids": [group], "subnet_id": PUBLIC_SUBNET});
    let fleet = json!({"launch_specification": [launch(WEB_GROUP), launch(OPEN_GROUP)]});
    assert_eq!(PullRequest::adding(&network(), &[resource("aws_spot_fleet_request.f", fleet)]).verdict(), Fail);

    let default = resource("aws_default_security_group.d", json!({"id": "sg-0", "ingress": [super::ssh(Value::Null)]}));
    for (is_public, verdict) in [(true, Fail), (false, Pass)] {
        let broker =
            resource("aws_mq_broker.b", json!({"publicly_accessible": is_public, "subnet_ids": [PUBLIC_SUBNET]}));
        assert_eq!(PullRequest::adding(&[network(), vec![default.clone()]].concat(), &[broker]).verdict(), verdict);
    }
}
