//! Drift tests: a plan reverts out-of-band changes and nothing else.
//!
//! Each table row gives the calls that cause drift, the expected plan steps, and the resources that are recreated. The
//! rows of a table share one cluster. After each repair, the inventory must match the original, all other resources
//! must keep their ids, and a second plan must be empty. Repairs run under the policy parts that the manual names.
//! `terraform` runs the same tables against the other engine.

mod firewall;
mod instances;
mod neighbours;
mod network;
mod services;
pub(crate) mod terraform;

use std::time::Duration;

use kvnode_runtime::clock;
use serde_json::{Value, json};

use crate::client::{EmulatorClient, EmulatorResponse};
use crate::harness::{ALL_POLICY_PARTS, AwsTestBed, REPAIR_POLICY_PARTS, UP};
use crate::inventory::AccountInventory;
use crate::sample::pick_evenly;

/// Rows sampled per table outside deep runs. The simulation in `infra` covers the rest in memory.
const SAMPLED_EDITS: usize = 1;
const PLAN: &str = "cluster plan --provider aws -o json";
const NAME_PREFIX: &str = "kvstore-dev-";
/// A delay that outlasts any transitional state in the emulator.
const SETTLE_TIME: Duration = Duration::from_millis(300);

type Parameters = &'static [(&'static str, &'static str)];

/// An AWS call that causes drift. In values, `@x` is the id of the resource `kvstore-dev-x`, and `@@x` the id of `x`.
enum DriftCall {
    Ec2(&'static str, Parameters),
    Elb(&'static str, Parameters),
    Iam(&'static str, Parameters),
    /// A JSON API call: the service, the action and the request document.
    Json(&'static str, &'static str, &'static str),
    /// An S3 request: the method, the path and the body.
    S3(&'static str, &'static str, &'static str),
    /// Waits for pending state transitions to finish.
    Wait,
}

/// An out-of-band change and its expected repair.
struct DriftCase {
    name: &'static str,
    calls: &'static [DriftCall],
    /// The expected steps, in any order: `create KEY`, `change KEY: FIELD, FIELD`, `delete KEY`, `await KEY`. Ids in
    /// keys are replaced by names, or by `*` for resources that the edit created.
    steps: &'static [&'static str],
    /// Names of the resources that have a new id after the repair.
    recreated: &'static [&'static str],
}

impl DriftCase {
    /// Only roles, buckets, whole VPCs and groups without tags need the part `setup`.
    fn policy_parts(&self) -> &'static str {
        let needs_setup = |step: &&str| {
            [" role/", " instance-profile/", " bucket/", "delete vpc/", "tag kvstore:cluster"]
                .iter()
                .any(|text| step.contains(text))
        };
        if self.steps.iter().any(needs_setup) { ALL_POLICY_PARTS } else { REPAIR_POLICY_PARTS }
    }
}

impl DriftCall {
    fn execute(&self, client: EmulatorClient, census: &AccountInventory) {
        let named = |parameters: Parameters| -> Vec<(&'static str, String)> {
            parameters.iter().map(|(name, value)| (*name, resolve_id(census, value))).collect()
        };
        type Send<'a> = &'a dyn Fn(&[(&str, &str)]) -> EmulatorResponse;
        let query = |send: Send<'_>, parameters: Parameters| {
            let values = named(parameters);
            let values: Vec<(&str, &str)> = values.iter().map(|(name, value)| (*name, value.as_str())).collect();
            send(&values)
        };
        let reply = match self {
            Self::Ec2(action, parameters) => query(&|values| client.ec2(action, values), parameters),
            Self::Elb(action, parameters) => query(&|values| client.elb(action, values), parameters),
            Self::Iam(action, parameters) => query(&|values| client.iam(action, values), parameters),
            Self::Json(service, target, document) => {
                let mut document: Value = serde_json::from_str(document).expect("a document");
                for value in document.as_object_mut().expect("an object").values_mut() {
                    if let Some(text) = value.as_str() {
                        *value = Value::from(resolve_id(census, text));
                    }
                }
                client.json(service, target, &document)
            }
            Self::S3(method, path, body) => client.s3(method, path, body),
            Self::Wait => return settle(client),
        };
        let done = (200..300).contains(&reply.status);
        assert!(done, "{}: {} {}", self.action(), reply.status, reply.body);
    }

    fn action(&self) -> &'static str {
        match self {
            Self::Ec2(action, _) | Self::Elb(action, _) | Self::Iam(action, _) | Self::Json(_, action, _) => action,
            Self::S3(_, path, _) => path,
            Self::Wait => "wait",
        }
    }
}

/// Lets pending transitions finish. The emulator advances only when called, and one transition may start another.
fn settle(client: EmulatorClient) {
    for _ in 0..2 {
        clock::pause_thread(SETTLE_TIME);
        client.ec2("DescribeVpcs", &[]).xml();
    }
}

fn resolve_id(census: &AccountInventory, value: &str) -> String {
    match (value.strip_prefix("@@"), value.strip_prefix('@')) {
        (Some(name), _) => census.id(name).to_owned(),
        (None, Some(name)) => census.id(&format!("{NAME_PREFIX}{name}")).to_owned(),
        (None, None) => value.to_owned(),
    }
}

/// Returns the sorted steps of a JSON plan, in the format of `DriftCase::steps`.
pub(crate) fn planned_steps(document: &Value, census: &AccountInventory) -> Vec<String> {
    let steps = document["plan"]["steps"].as_array().map_or(&[][..], Vec::as_slice);
    let mut lines: Vec<String> = steps.iter().map(|step| format_step(step, census)).collect();
    lines.sort();
    lines
}

fn format_step(step: &Value, census: &AccountInventory) -> String {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let action = step["action"].as_object().and_then(|action| action.iter().next());
    let (verb, more) = action.unwrap_or_else(|| panic!("a step without an action: {step}"));
    let role = census.with_names(&text(&step["key"]["role"]));
    let role = match role.split_once("arn:") {
        Some((known, _)) => format!("{known}*"),
        None => role.split('/').map(|part| if looks_like_id(part) { "*" } else { part }).collect::<Vec<_>>().join("/"),
    };
    let key = format!("{}/{role}", text(&step["key"]["kind"]).replace('_', "-"));
    if verb != "update" {
        return format!("{verb} {key}");
    }
    let changes = more["changes"].as_array().map_or(&[][..], Vec::as_slice);
    let fields: Vec<String> = changes.iter().map(|change| text(&change["field"])).collect();
    format!("change {key}: {}", fields.join(", "))
}

/// Whether `text` looks like an AWS id: `sgr-0a1b2c3d4e5f60718`, but not `kvstore-dev` or `us-east-1a`.
fn looks_like_id(text: &str) -> bool {
    text.rsplit_once('-').is_some_and(|(_, end)| end.len() >= 16 && end.chars().all(|one| one.is_ascii_hexdigit()))
}

/// The state that a repair must restore: the inventory, policy documents and secret values.
struct AccountState {
    census: AccountInventory,
    details: Vec<String>,
}

impl AccountState {
    fn observe(client: EmulatorClient) -> Self {
        Self { census: AccountInventory::take(client), details: read_policies_and_parameters(client) }
    }

    /// Describes each unexpected difference from `healthy`.
    fn compare(&self, healthy: &Self, recreated: &[&str]) -> Vec<String> {
        let mut problems = describe_differences("line", &healthy.census.lines, &self.census.lines);
        let tags = |world: &Self| world.census.tags.iter().map(|one| format!("{one:?}")).collect::<Vec<_>>();
        problems.extend(describe_differences("tags", &tags(healthy), &tags(self)));
        problems.extend(describe_differences("detail", &healthy.details, &self.details));
        let mut expected: Vec<String> = recreated.iter().map(|name| (*name).to_owned()).collect();
        expected.sort();
        for (what, names) in [
            ("lost its id", healthy.census.missing_in(&self.census)),
            ("has a new id", self.census.missing_in(&healthy.census)),
        ] {
            if names != expected {
                problems.push(format!("{what}: {names:?}, expected {expected:?}"));
            }
        }
        problems
    }
}

fn describe_differences(what: &str, before: &[String], after: &[String]) -> Vec<String> {
    let gone = before.iter().filter(|line| !after.contains(line)).map(|line| format!("missing {what}: {line}"));
    let new = after.iter().filter(|line| !before.contains(line)).map(|line| format!("extra {what}: {line}"));
    gone.chain(new).collect()
}

/// Returns the policy documents and parameter values, which the inventory omits.
fn read_policies_and_parameters(client: EmulatorClient) -> Vec<String> {
    let mut lines = Vec::new();
    for role in ["kvstore-dev-role-nodes-us-east-1", "kvstore-dev-role-flow-logs-us-east-1"] {
        let trust = client.iam("GetRole", &[("RoleName", role)]).value("AssumeRolePolicyDocument");
        lines.push(format!("{role} trusts {}", normalize_policy(&trust)));
        let listed = client.iam("ListRolePolicies", &[("RoleName", role)]).xml();
        for policy in listed.list("ListRolePoliciesResult/PolicyNames") {
            let request = [("RoleName", role), ("PolicyName", policy.text.as_str())];
            let document = client.iam("GetRolePolicy", &request).value("PolicyDocument");
            lines.push(format!("{role} {} {}", policy.text, normalize_policy(&document)));
        }
    }
    let request = json!({ "Path": "/kvstore-dev", "Recursive": true, "WithDecryption": true, "MaxResults": 10 });
    let found = client.json("ssm", "AmazonSSM.GetParametersByPath", &request).json();
    for parameter in found["Parameters"].as_array().into_iter().flatten() {
        lines.push(format!("{} {}", parameter["Name"], parameter["Value"]));
    }
    lines
}

/// Normalises a policy document's percent-encoding and key order.
fn normalize_policy(document: &str) -> String {
    let mut text = String::new();
    let mut rest = document;
    while let Some((start, end)) = rest.split_once('%') {
        let code = end.get(..2).and_then(|code| u8::from_str_radix(code, 16).ok());
        text.push_str(start);
        text.push(code.map_or('%', char::from));
        rest = if code.is_some() { &end[2..] } else { end };
    }
    text.push_str(rest);
    serde_json::from_str::<Value>(&text).map_or(text, |document| document.to_string())
}

/// Applies one edit and repairs it with `up`. Returns the new state, or the problems found.
fn check_drift_repair(bed: &AwsTestBed, edit: &DriftCase, healthy: &AccountState) -> Result<AccountState, Vec<String>> {
    for call in edit.calls {
        call.execute(bed.client(), &healthy.census);
    }
    bed.enforce_policy_parts(edit.policy_parts(), "");
    let mut problems = Vec::new();
    let plan = bed.kvctl(PLAN);
    let document: Value = serde_json::from_str(&plan.stdout).unwrap_or_default();
    let mut expected: Vec<String> = edit.steps.iter().map(|step| (*step).to_owned()).collect();
    expected.sort();
    let planned = planned_steps(&document, &healthy.census);
    if plan.exit != 10 || planned != expected {
        problems.push(format!("planned, exit {:?}: {planned:#?}\n{}", plan.exit, plan.stderr));
    }
    let up = bed.kvctl(UP);
    if up.exit != 0 {
        problems.push(format!("up: {up}"));
    }
    problems.extend(bed.client().denied().into_iter().map(|permission| format!("denied: {permission}")));
    let world = AccountState::observe(bed.client());
    problems.extend(world.compare(healthy, edit.recreated));
    let again = bed.kvctl(PLAN);
    if again.exit != 0 {
        problems.push(format!("then planned: {again}"));
    }
    if problems.is_empty() { Ok(world) } else { Err(problems) }
}

/// Checks a sample of `edits`. After a failure, the next edit gets a fresh cluster.
fn check_all(edits: &[DriftCase]) {
    let Some(bed) = AwsTestBed::start() else { return };
    bed.kvctl(UP).exits(0);
    let mut healthy = AccountState::observe(bed.client());
    let mut problems = Vec::new();
    let edits = pick_evenly(edits, SAMPLED_EDITS);
    for edit in &edits {
        match check_drift_repair(&bed, edit, &healthy) {
            Ok(world) => healthy = world,
            Err(reasons) => {
                problems.push(format!("{}:\n  {}", edit.name, reasons.join("\n  ")));
                bed.clear();
                bed.kvctl(UP).exits(0);
                healthy = AccountState::observe(bed.client());
            }
        }
    }
    assert!(problems.is_empty(), "{} of {} edits\n{}", problems.len(), edits.len(), problems.join("\n\n"));
}

#[test]
#[ignore = "deep: aws"]
fn lost_instance_returns_despite_drift_unless_the_idle_run_has_warned() {
    let Some(bed) = AwsTestBed::start() else { return };
    let repair = "cluster up --provider aws --repair-only --yes";
    let tables = [&firewall::EDITS[..], &network::VPC_EDITS, &network::ROUTING_EDITS, &services::SERVICE_EDITS];
    for (name, returns) in [
        ("the flow log deleted", true),
        ("logs kept for a day", true),
        ("a rule revoked", false),
        ("a NAT gateway deleted", false),
        ("the profile without its role", false),
    ] {
        bed.kvctl(UP).exits(0);
        let edit = tables.iter().copied().flatten().find(|edit| edit.name == name).expect("a row");
        let census = bed.inventory();
        edit.calls.iter().for_each(|call| call.execute(bed.client(), &census));

        let idle = bed.kvctl(repair);
        crate::change::schedule::terminate(&bed, "c1");
        let run = bed.kvctl(repair);

        assert_eq!(run.exits(10).stdout.contains("c1: a new instance"), returns, "{name}: {run}");
        assert_eq!(idle.exits(10).stderr.contains("would not be replaced: c1"), !returns, "{name}: {idle}");
    }
}

#[test]
fn ids_are_distinguished_from_names() {
    for (text, id) in [("sgr-0a1b2c3d4e5f60718", true), ("kvstore-dev", false), ("us-east-1a", false), ("a1", false)] {
        assert_eq!(looks_like_id(text), id, "{text}");
    }
    assert_eq!(normalize_policy("%7B%22b%22%3A1,\"a\":2%7D"), r#"{"a":2,"b":1}"#);
}
