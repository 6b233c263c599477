//! Tests the machine's ordering, concurrency and stopping with scripted plans and results.

use std::time::Duration;

use super::*;
use crate::network::NetworkSpec;
use crate::plan::tests::build_desired_resources;
use crate::plan::tests::cloud_model::CloudModel;
use crate::plan::{PlanStep, Risk};
use crate::pricing::estimate_running;
use crate::provider::CloudFailure;
use crate::resource::{DesiredResource, ElasticIp, Spec, Tags};

const NOW: Duration = Duration::ZERO;

fn resource(role: &str) -> DesiredResource {
    DesiredResource {
        key: ResourceKey::new(Kind::ElasticIp, role),
        name: format!("kvstore-dev-eip-{role}"),
        tags: Tags::new(),
        spec: Spec::ElasticIp(ElasticIp {}),
        needs: Vec::new(),
    }
}

/// Returns a plan that creates Elastic IPs. Each element of `steps` lists one step's dependencies.
fn plan(steps: &[&[StepId]]) -> Plan {
    let steps = steps.iter().enumerate().map(|(at, after)| {
        let resource = resource(&at.to_string());
        PlanStep {
            key: resource.key.clone(),
            name: resource.name.clone(),
            action: StepAction::Create { resource },
            because: String::new(),
            risk: Risk::Safe,
            after: after.iter().copied().collect(),
        }
    });
    Plan {
        format: FORMAT,
        cluster: "kvstore-dev".to_owned(),
        basis: String::new(),
        steps: steps.collect(),
        ids: Vec::new(),
        blockers: Vec::new(),
        notes: Vec::new(),
    }
}

fn machine(plan: &Plan) -> ApplyMachine<'_> {
    ApplyMachine::new(plan, "nonce", 1, None, ApplyLimits::default()).expect("it can be carried out")
}

fn failure(class: FailureClass) -> CloudFailure {
    CloudFailure { action: "ec2:AllocateAddress".into(), code: "code".into(), message: "message".into(), class }
}

/// Returns a successful result for `command`.
fn successful_result(command: &StepCommand) -> OperationResult {
    match &command.operation {
        CloudOperation::Create { .. } => OperationResult::Made(Ok(format!("eip-{}", command.step))),
        CloudOperation::Find => OperationResult::Found(Ok(Vec::new())),
        CloudOperation::Configure { .. } => OperationResult::Configured(Ok(())),
        CloudOperation::Poll { .. } => OperationResult::Seen(Ok(ResourceStatus::Ready)),
        CloudOperation::Delete { .. } => OperationResult::Deleted(Ok(())),
        CloudOperation::Holders { .. } => OperationResult::Held(Ok(Vec::new())),
    }
}

/// Completes all commands that are due at `now`.
fn complete_due_commands(machine: &mut ApplyMachine<'_>, now: Duration) {
    loop {
        let commands = machine.poll(now);
        if commands.is_empty() {
            return;
        }
        commands.iter().for_each(|command| machine.finished(command.step, now, successful_result(command)));
    }
}

#[test]
fn steps_start_after_their_dependencies() {
    let plan = plan(&[&[], &[0], &[0], &[1, 2]]);
    let mut machine = machine(&plan);
    let first = machine.poll(NOW);
    assert_eq!(first.iter().map(|command| command.step).collect::<Vec<_>>(), [0]);
    complete_step(&mut machine, &first[0]);
    let second = machine.poll(NOW);
    assert_eq!(second.iter().map(|command| command.step).collect::<Vec<_>>(), [1, 2]);
    assert_eq!(second[0].ids.get(&ResourceKey::new(Kind::ElasticIp, "0")).map(String::as_str), Some("eip-0"));
    second.iter().for_each(|command| machine.finished(command.step, NOW, successful_result(command)));
    complete_due_commands(&mut machine, NOW);
    assert!(machine.is_over());
    let outcome = machine.into_outcome();
    assert!(outcome.is_complete());
    assert_eq!(outcome.done.last(), Some(&3));
    assert_eq!(outcome.ids.len(), 4);
}

/// Runs one step from its create call to completion.
fn complete_step(machine: &mut ApplyMachine<'_>, create: &StepCommand) {
    machine.finished(create.step, NOW, successful_result(create));
    for _ in 0..2 {
        let commands = machine.poll(NOW);
        assert_eq!(commands.len(), 1);
        machine.finished(commands[0].step, NOW, successful_result(&commands[0]));
    }
}

#[test]
fn concurrency_is_limited_and_drops_when_throttled() {
    let plan = plan(&[&[] as &[StepId]; 40]);
    let mut machine = machine(&plan);
    let first = machine.poll(NOW);
    assert_eq!(first.len(), 16);
    assert!(machine.poll(NOW).is_empty());
    for command in &first {
        machine.finished(command.step, NOW, OperationResult::Made(Err(failure(FailureClass::Throttled))));
    }
    assert_eq!(machine.poll(NOW).len(), 1);
}

#[test]
fn expired_credentials_block_new_steps_but_creations_finish() {
    let plan = plan(&[&[], &[], &[1]]);
    let mut machine = machine(&plan);
    let commands = machine.poll(NOW);
    assert_eq!(commands.len(), 2);
    machine.finished(0, NOW, OperationResult::Made(Err(failure(FailureClass::Credentials))));
    // Step 1 has already created its resource, so it is still configured, but not awaited.
    machine.finished(1, NOW, successful_result(&commands[1]));
    let next = machine.poll(NOW);
    assert_eq!(next.len(), 1);
    assert!(matches!(next[0].operation, CloudOperation::Configure { .. }));
    machine.finished(1, NOW, successful_result(&next[0]));
    assert!(machine.poll(NOW).is_empty());
    assert!(machine.is_over());
    let outcome = machine.into_outcome();
    assert_eq!((outcome.left, outcome.not_started), (vec![1], vec![2]));
    assert!(matches!(outcome.failed[0].reason, StepFailureReason::Credentials { .. }));
    assert_eq!(outcome.ids.get(&ResourceKey::new(Kind::ElasticIp, "1")).map(String::as_str), Some("eip-1"));
}

/// Applies a plan in which the step `failing` is denied, and every other call succeeds.
fn apply_denying(plan: &Plan, failing: StepId) -> ApplyOutcome {
    let mut machine = machine(plan);
    while !machine.is_over() {
        let now = machine.wake().unwrap_or(NOW);
        for command in machine.poll(now) {
            let result = match command.operation {
                _ if command.step == failing => OperationResult::Configured(Err(failure(FailureClass::Denied))),
                CloudOperation::Poll { .. } if is_deletion(plan, command.step) => {
                    OperationResult::Seen(Ok(ResourceStatus::Gone))
                }
                _ => successful_result(&command),
            };
            machine.finished(command.step, now, result);
        }
    }
    machine.into_outcome()
}

fn depends_on(plan: &Plan, step: StepId, other: StepId) -> bool {
    plan.steps[step].after.iter().any(|&earlier| earlier == other || depends_on(plan, earlier, other))
}

#[test]
fn failed_step_holds_up_only_its_dependents() {
    let desired = build_desired_resources(NetworkSpec::default());
    let creation = Plan::between(&desired, &CloudModel::empty().observed);
    let removal = Plan::removal(&CloudModel::of(&desired).observed, false);
    for plan in [creation, removal] {
        for failing in 0..plan.steps.len() {
            let dependents: Vec<StepId> =
                (0..plan.steps.len()).filter(|step| depends_on(&plan, *step, failing)).collect();
            assert_eq!(apply_denying(&plan, failing).not_started, dependents, "{}", plan.steps[failing].key);
        }
    }
}

#[test]
fn blocked_subnet_leaves_nothing_that_is_billed() {
    let world = CloudModel::of(&build_desired_resources(NetworkSpec::default()));
    let plan = Plan::removal(&world.observed, false);
    for subnet in (0..plan.steps.len()).filter(|step| plan.steps[*step].kind() == Kind::Subnet) {
        for step in apply_denying(&plan, subnet).not_started {
            let StepAction::Delete { found } = &plan.steps[step].action else { panic!("a removal only deletes") };
            assert!(estimate_running("us-east-1", [&found.spec].into_iter()).is_none(), "{}", found.name);
        }
    }
}

#[test]
fn replacement_survives_a_failed_resize_but_waits_for_a_missing_resource() {
    let mut world = CloudModel::of(&build_desired_resources(NetworkSpec::default()));
    let (kind, id) = world.ids(|one| one.kind() == Kind::Object).remove(0);
    world.remove(kind, &id);
    let desired = build_desired_resources(NetworkSpec { volume_gib: 700, ..NetworkSpec::default() });
    let plan = Plan::replacing(&desired, &world.observed, &["a1".parse().unwrap()]);
    let first = |kind| plan.steps.iter().position(|step| step.kind() == kind).unwrap();

    assert_eq!(plan.steps[first(Kind::Volume)].key.role, "a1");
    assert_eq!(apply_denying(&plan, first(Kind::Volume)).not_started, [0; 0]);

    let termination = first(Kind::Instance);
    assert!(is_deletion(&plan, termination) && !depends_on(&plan, termination, first(Kind::Object)));
    assert!(apply_denying(&plan, first(Kind::Object)).not_started.contains(&termination));
}

#[test]
fn no_step_starts_after_interrupt_or_deadline() {
    let plan = plan(&[&[], &[0]]);
    for late in [false, true] {
        let deadline = late.then(|| Duration::from_secs(5));
        let mut machine = ApplyMachine::new(&plan, "nonce", 1, deadline, ApplyLimits::default()).expect("fine");
        let commands = machine.poll(NOW);
        if late {
            assert_eq!(machine.wake(), deadline);
        } else {
            machine.interrupt(NOW);
        }
        let now = Duration::from_secs(6);
        assert!(machine.poll(now).is_empty());
        machine.finished(0, now, successful_result(&commands[0]));
        complete_due_commands(&mut machine, now);
        let outcome = machine.into_outcome();
        assert_eq!((outcome.interrupted, outcome.late), (!late, late));
        assert_eq!((outcome.left, outcome.not_started), (vec![0], vec![1]));
    }
}

#[test]
fn unknown_outcome_adopts_found_resource() {
    let plan = plan(&[&[]]);
    let mut machine = machine(&plan);
    let create = machine.poll(NOW);
    machine.finished(0, NOW, OperationResult::Made(Err(failure(FailureClass::Unknown))));
    let find = machine.poll(NOW);
    assert_eq!(find[0].operation, CloudOperation::Find);
    machine.finished(0, NOW, OperationResult::Found(Ok(Vec::new())));
    let wake = machine.wake().expect("it looks again");
    let find = machine.poll(wake);
    assert_eq!(find[0].operation, CloudOperation::Find);
    machine.finished(0, wake, OperationResult::Found(Ok(vec!["eip-9".to_owned(), "eip-7".to_owned()])));
    let next = machine.poll(wake);
    assert_eq!(next[0].operation, CloudOperation::Configure { id: "eip-7".to_owned(), fresh: true });
    assert!(matches!(&create[0].operation, CloudOperation::Create { token } if token.len() == 32));
}

#[test]
fn empty_lookup_retries_create_with_same_token() {
    let plan = plan(&[&[]]);
    let mut machine = machine(&plan);
    let first = machine.poll(NOW);
    machine.finished(0, NOW, OperationResult::Made(Err(failure(FailureClass::Unknown))));
    let mut now = NOW;
    loop {
        let commands = machine.poll(now);
        match commands.first().map(|command| &command.operation) {
            Some(CloudOperation::Find) => machine.finished(0, now, OperationResult::Found(Ok(Vec::new()))),
            Some(other) => {
                assert_eq!(*other, first[0].operation);
                break;
            }
            None => now = machine.wake().expect("it goes on"),
        }
    }
    assert!(now >= ApplyLimits::default().soak, "{now:?}");
}

#[test]
fn rejects_corrupt_or_blocked_plan() {
    let order = plan(&[&[1], &[]]);
    assert_eq!(expect_invalid_plan(&order), InvalidPlan::Order { step: 0, after: 1 });
    let format = Plan { format: FORMAT + 1, ..plan(&[]) };
    assert_eq!(expect_invalid_plan(&format), InvalidPlan::Format { format: FORMAT + 1 });
    let mut blocked = plan(&[&[]]);
    blocked.blockers.push(crate::plan::Blocker::OtherManager { id: "vpc-1".into(), manager: "terraform".into() });
    assert!(matches!(expect_invalid_plan(&blocked), InvalidPlan::Blocked { count: 1, .. }));
}

fn expect_invalid_plan(plan: &Plan) -> InvalidPlan {
    ApplyMachine::new(plan, "nonce", 1, None, ApplyLimits::default()).expect_err("it is refused")
}

#[test]
fn events_serialize_as_json_lines() {
    let plan = plan(&[&[]]);
    let mut machine = machine(&plan);
    complete_due_commands(&mut machine, NOW);
    let lines: Vec<String> =
        machine.events().iter().map(|event| serde_json::to_string(event).expect("plain data")).collect();
    insta::assert_snapshot!(lines.join("\n"), @r#"
    {"at_ms":0,"step":0,"key":{"kind":"elastic_ip","role":"0"},"name":"kvstore-dev-eip-0","verb":"create","event":"started"}
    {"at_ms":0,"step":0,"key":{"kind":"elastic_ip","role":"0"},"name":"kvstore-dev-eip-0","verb":"create","event":"done","id":"eip-0","took_ms":0}
    {"at_ms":0,"event":"summary","done":1,"failed":0,"left":0,"not_started":0,"interrupted":false,"took_ms":0}
    "#);
}

#[test]
fn disks_have_the_same_token_in_every_run_of_a_lineage() {
    let plan = Plan::between(&[], &crate::observed::ObservedCluster::default());
    let nonces = |run: &str, lineage: &str, kind| {
        let machine = ApplyMachine::new(&plan, run, 1, None, ApplyLimits::default()).expect("an empty plan");
        machine.with_lineage(lineage).nonce_of(kind).to_owned()
    };
    for (kind, of_run, of_lineage) in [(Kind::Volume, false, true), (Kind::Instance, true, false)] {
        assert_eq!(nonces("a", "x", kind) != nonces("b", "x", kind), of_run, "{kind}");
        assert_eq!(nonces("a", "x", kind) != nonces("a", "y", kind), of_lineage, "{kind}");
    }
}
