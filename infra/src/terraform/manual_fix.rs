//! Describes how to carry out a step by hand.
//!
//! Terraform leaves alone what is not in its configuration, so its `up` prints this for each difference that remains.

use crate::network::Network;
use crate::observed::ObservedResource;
use crate::plan::{PlanStep, StepAction};
use crate::resource::{Direction, NetworkAclEntry, Reference, Route, SecurityGroupRule, Spec};

impl PlanStep {
    /// Returns the advice. For a rule, an ACL entry or a route, it ends with a command of the AWS CLI.
    #[must_use]
    pub fn manual_fix(&self, network: &Network) -> String {
        let found = match &self.action {
            StepAction::Delete { found } => found,
            StepAction::Update { id, changes, .. } => {
                let fields: Vec<&str> = changes.iter().map(|change| change.field.as_str()).collect();
                return format!(
                    "Terraform did not revert this; in AWS, undo the change to {id} ({})",
                    fields.join(", ")
                );
            }
            StepAction::Create { .. } | StepAction::Await { .. } => return "to create it: kvctl cluster up".to_owned(),
        };
        let Some(command) = removal_command(found) else {
            return format!("Terraform did not remove this; if nothing needs it, delete {} in AWS", found.id);
        };

        let shell_quote = |text: &str| format!("'{}'", text.replace('\'', r"'\''"));
        let profile_option = match &network.draft().profile {
            Some(name) => format!(" --profile {}", shell_quote(name)),
            None => String::new(),
        };
        format!("to remove it: aws ec2 {command} --region {}{profile_option}", network.region())
    }
}

/// Returns the `aws ec2` subcommand that removes a rule, an ACL entry or a route, and `None` for other resources.
fn removal_command(found: &ObservedResource) -> Option<String> {
    let direction_word = |direction: &Direction| if *direction == Direction::In { "ingress" } else { "egress" };
    Some(match &found.spec {
        Spec::SecurityGroupRule(SecurityGroupRule { group: Reference::Id(group), direction, .. }) => {
            format!(
                "revoke-security-group-{} --group-id {group} --security-group-rule-ids {}",
                direction_word(direction),
                found.id
            )
        }
        Spec::NetworkAclEntry(NetworkAclEntry { acl: Reference::Id(acl), direction, number, .. }) => {
            format!(
                "delete-network-acl-entry --network-acl-id {acl} --rule-number {number} --{}",
                direction_word(direction)
            )
        }
        Spec::Route(Route { table: Reference::Id(table), destination, .. }) => {
            let destination_type = if destination.starts_with("pl-") {
                "prefix-list-id"
            } else if destination.contains(':') {
                "ipv6-cidr-block"
            } else {
                "cidr-block"
            };
            format!("delete-route --route-table-id {table} --destination-{destination_type} {destination}")
        }
        _ => return None,
    })
}
