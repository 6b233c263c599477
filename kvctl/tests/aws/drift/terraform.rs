//! The tables of drift, with the Terraform engine.
//!
//! Its `up` must revert each edit, or report it together with the way to remove it. A run of Terraform is slow, so edits
//! of different resources share one.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::DriftCall::Ec2;
use super::{AccountState, DriftCase, firewall, instances, network, services};
use crate::client::EmulatorClient;
use crate::harness::ALL_POLICY_PARTS;
use crate::terraform::kit::{TerraformTestBed, UP};

/// Additions that Terraform does not see, and for which `up` prints a command of the AWS CLI.
const REMOVED_BY_COMMAND: [&str; 6] = [
    "the network's own group opened",
    "ssh from everywhere",
    "everything from everywhere, of the other family",
    "a rule for another of our groups",
    "an entry added before all others",
    "a route added",
];
/// Additions that Terraform does not see, and that `up` names by their id.
const REMOVED_BY_HAND: [&str; 7] = [
    "another subnet with our tags",
    "another network with our tags",
    "another address with our tags",
    "one more policy",
    "a policy of AWS attached",
    "a second target group",
    "one more rule",
];

/// An edit that leaves the rule's old id in Terraform's state.
const RULE_ADDED_AGAIN: DriftCase = DriftCase {
    name: "a rule revoked and added again",
    calls: &[
        Ec2(
            "RevokeSecurityGroupIngress",
            &[("GroupId", "@sg-nodes"), ("SecurityGroupRuleId.1", "@@kvstore-dev-sg-nodes/in/8080-8080/10.0.0.0/16")],
        ),
        Ec2(
            "AuthorizeSecurityGroupIngress",
            &[
                ("GroupId", "@sg-nodes"),
                ("IpPermissions.1.IpProtocol", "tcp"),
                ("IpPermissions.1.FromPort", "8080"),
                ("IpPermissions.1.ToPort", "8080"),
                ("IpPermissions.1.IpRanges.1.CidrIp", "10.0.0.0/16"),
            ],
        ),
    ],
    steps: &[],
    recreated: &["kvstore-dev-sg-nodes/in/8080-8080/10.0.0.0/16"],
};

/// The routing table comes last, because one of its edits deletes what others change.
fn all_edits() -> impl Iterator<Item = &'static DriftCase> {
    let tables: [&[DriftCase]; 6] = [
        &firewall::EDITS,
        &instances::EDITS,
        &services::SERVICE_EDITS,
        &services::BALANCER_EDITS,
        &network::VPC_EDITS,
        &network::ROUTING_EDITS,
    ];
    tables.into_iter().flatten()
}

fn edits_named(names: &[&str]) -> Vec<&'static DriftCase> {
    names.iter().map(|name| all_edits().find(|edit| edit.name == *name).expect("a row")).collect()
}

/// Returns the keys of the resources that an edit affects.
fn affected_keys(edit: &DriftCase) -> BTreeSet<&'static str> {
    edit.steps.iter().filter_map(|step| step.split([' ', ':']).nth(1)).collect()
}

/// Groups edits so that no two in a group affect the same resource.
fn group_into_rounds(edits: impl Iterator<Item = &'static DriftCase>) -> Vec<Vec<&'static DriftCase>> {
    let mut rounds: Vec<Vec<&DriftCase>> = Vec::new();
    for edit in edits {
        // Replacing an instance while another is away would be refused as an outage.
        let stops_node = |edit: &DriftCase| edit.steps.iter().any(|step| step.contains("target-registration"));
        let fits = |other: &&DriftCase| {
            affected_keys(other).is_disjoint(&affected_keys(edit)) && !(stops_node(edit) && stops_node(other))
        };
        match rounds.iter_mut().find(|round| round.iter().all(fits)) {
            Some(round) => round.push(edit),
            None => rounds.push(vec![edit]),
        }
    }
    rounds
}

fn observe(lab: &TerraformTestBed) -> AccountState {
    AccountState { census: lab.inventory(), ..AccountState::observe(lab.bed.client()) }
}

/// Makes the edits, and returns the fixes that `up` leaves to the operator.
fn edit_and_run_up(lab: &TerraformTestBed, edits: &[&DriftCase]) -> Result<Vec<String>, String> {
    let census = lab.inventory();
    edits.iter().flat_map(|edit| edit.calls).for_each(|call| call.execute(lab.bed.client(), &census));

    let run = lab.kvctl(&format!("{UP} -o json"));
    let document: Value = serde_json::from_str(&run.stdout).map_err(|_| run.to_string())?;
    let fixes: Vec<String> = serde_json::from_value(document["fixes"].clone()).expect("a list");
    run.exits(if fixes.is_empty() { 0 } else { 10 });
    Ok(fixes)
}

/// Sends the request that a command of the AWS CLI stands for.
fn run_aws_command(client: EmulatorClient, fix: &str) -> Result<(), String> {
    let words: Vec<&str> =
        fix.trim_start_matches("to remove it: aws ec2 ").trim_end_matches(" --region us-east-1").split(' ').collect();
    let response = match words[..] {
        ["revoke-security-group-ingress", "--group-id", group, "--security-group-rule-ids", rule] => {
            client.ec2("RevokeSecurityGroupIngress", &[("GroupId", group), ("SecurityGroupRuleId.1", rule)])
        }
        ["revoke-security-group-egress", "--group-id", group, "--security-group-rule-ids", rule] => {
            client.ec2("RevokeSecurityGroupEgress", &[("GroupId", group), ("SecurityGroupRuleId.1", rule)])
        }
        ["delete-network-acl-entry", "--network-acl-id", acl, "--rule-number", number, "--ingress"] => {
            client.ec2("DeleteNetworkAclEntry", &[("NetworkAclId", acl), ("RuleNumber", number), ("Egress", "false")])
        }
        ["delete-route", "--route-table-id", table, "--destination-cidr-block", block] => {
            client.ec2("DeleteRoute", &[("RouteTableId", table), ("DestinationCidrBlock", block)])
        }
        _ => return Err(format!("no command: {fix}")),
    };
    if response.status == 200 { Ok(()) } else { Err(format!("{fix}: {}", response.body)) }
}

/// Checks that one `up`, and the commands that it prints, restore the account.
fn check_round(lab: &TerraformTestBed, edits: &[&DriftCase]) -> Result<(), String> {
    let healthy = observe(lab);
    let fixes = edit_and_run_up(lab, edits)?;
    if fixes.len() != edits.iter().filter(|edit| REMOVED_BY_COMMAND.contains(&edit.name)).count() {
        return Err(format!("left to the operator: {fixes:#?}"));
    }
    fixes.iter().try_for_each(|fix| run_aws_command(lab.bed.client(), fix))?;

    // Terraform changes some resources in place that the SDK engine replaces, but must replace no others.
    let repaired = observe(lab);
    let replaced = healthy.census.missing_in(&repaired.census);
    let allowed = edits.iter().flat_map(|edit| edit.recreated).filter(|name| replaced.iter().any(|one| one == *name));
    let mut problems = repaired.compare(&healthy, &allowed.copied().collect::<Vec<_>>());
    problems.extend(lab.bed.client().denied().into_iter().map(|permission| format!("denied: {permission}")));
    if problems.is_empty() { Ok(()) } else { Err(problems.join("\n")) }
}

/// Checks the kinds of drift that Terraform alone does not repair, on a cluster that is up.
pub(crate) fn check_sample(lab: &TerraformTestBed) {
    let mut edits = edits_named(&["a machine stopped", "ssh from everywhere", "a subnet moved to another table"]);
    edits.push(&RULE_ADDED_AGAIN);
    check_round(lab, &edits).unwrap_or_else(|problem| panic!("{problem}"));
}

#[test]
#[ignore = "deep: terraform-services"]
fn terraform_names_an_added_entry_also_if_the_nodes_do_not_serve() {
    let Some(lab) = TerraformTestBed::start() else { return };
    lab.kvctl(UP).exits(0);
    lab.bed.client().configure(&json!({ "target_health": "unhealthy" }));

    // After the first edit, Terraform's plan is empty. After the second, it is not.
    for edit in edits_named(&["an entry added before all others", "a subnet moved to another table"]) {
        let failure = edit_and_run_up(&lab, &[edit]).expect_err("no report");
        for expected in ["not all nodes are serving yet", "aws ec2 delete-network-acl-entry"] {
            assert!(failure.contains(expected), "{expected}: {failure}");
        }
    }
}

#[test]
#[ignore = "deep: terraform-services, full size"]
fn terraform_reverts_each_drift_or_says_how() {
    let Some(lab) = TerraformTestBed::start() else { return };
    let create_cluster = || {
        lab.bed.clear();
        lab.bed.enforce_policy_parts(ALL_POLICY_PARTS, "");
        lab.kvctl(UP).exits(0);
    };
    create_cluster();

    let mut problems = Vec::new();
    for round in group_into_rounds(all_edits().filter(|edit| !REMOVED_BY_HAND.contains(&edit.name))) {
        if let Err(problem) = check_round(&lab, &round) {
            problems.push(format!("{:?}:\n{problem}", round.iter().map(|edit| edit.name).collect::<Vec<_>>()));
            create_cluster();
        }
    }

    // These stay in the account, so they come last.
    let fixes = edit_and_run_up(&lab, &edits_named(&REMOVED_BY_HAND)).unwrap_or_else(|run| vec![run]);
    for id in [
        "delete subnet-",
        "delete vpc-",
        "delete eipalloc-",
        "(policies, managed policies)",
        ":targetgroup/",
        ":listener-rule/",
    ] {
        if !fixes.iter().any(|fix| fix.contains(id)) {
            problems.push(format!("no fix names {id}: {fixes:#?}"));
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n\n"));
}
