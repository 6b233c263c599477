//! Tests the planner's properties over arbitrary observations, and its output.

use proptest::prelude::*;

use super::*;
use crate::topology::LocalSpec;

fn desired_topology() -> Topology {
    Topology::parse(LocalSpec::default()).expect("the default can be built")
}

fn name(text: &str) -> NodeName {
    text.parse().expect("a name")
}

fn running_process(pid: u32, seconds: u64, health: ProcessHealth) -> ObservedProcess {
    ObservedProcess::Running { pid, age: Duration::from_secs(seconds), health, drift: Vec::new() }
}

fn observation_of(formed: bool, nodes: [ObservedProcess; 3]) -> LocalObservation {
    LocalObservation { nodes: ["a1", "b1", "c1"].map(name).into_iter().zip(nodes).collect(), formed }
}

#[test]
fn a_first_start_starts_all_and_forms_the_ring() {
    let plan = ProcessPlan::between(
        &desired_topology(),
        &observation_of(false, [ObservedProcess::Absent, ObservedProcess::Absent, ObservedProcess::Absent]),
    );
    insta::assert_snapshot!(plan, @r"
    CHANGES  3 to start; the ring will be formed
      start    a1  zone a  it was never started
      start    b1  zone b  it was never started
      start    c1  zone c  it was never started
    ");
}

#[test]
fn plans_a_step_for_each_failure_state() {
    let foreign = ObservedProcess::ForeignPid { pid: 7, program: "sshd".to_owned() };
    let plan = ProcessPlan::between(
        &desired_topology(),
        &observation_of(true, [ObservedProcess::Died { pid: 41 }, foreign, ObservedProcess::Unrecorded { pid: 9 }]),
    );
    insta::assert_snapshot!(plan, @r"
    CHANGES  2 to start, 1 to adopt
      start    a1  zone a  its process 41 is gone
      start    b1  zone b  it is not running; pid 7 now belongs to sshd and is left alone
      adopt    c1  zone c  it runs as pid 9 without a pid file
    ");
    let failing = ProcessHealth::Failing { why: "committer stuck".to_owned() };
    let nodes = [
        running_process(1, 5, failing),
        running_process(2, 5, ProcessHealth::Silent),
        running_process(3, 90, ProcessHealth::Silent),
    ];
    insta::assert_snapshot!(ProcessPlan::between(&desired_topology(), &observation_of(true, nodes)), @r"
    CHANGES  2 to restart one by one, 1 to wait for
      restart  a1  zone a  pid 1 is failing: committer stuck (interrupts its requests in flight)
      await    b1  zone b  pid 2 was started and does not answer yet
      restart  c1  zone c  pid 3 has not responded since it started 90 s ago (interrupts its requests in flight)
    ");
}

#[test]
fn unformed_ring_counts_as_a_change() {
    let ready = || running_process(1, 5, ProcessHealth::Ready);
    let plan = ProcessPlan::between(&desired_topology(), &observation_of(false, [ready(), ready(), ready()]));
    assert!(plan.to_string().starts_with("CHANGES  the ring will be formed\n"), "{plan}");
}

#[test]
fn unobserved_or_unwanted_node_blocks_plan() {
    let mut observation =
        observation_of(true, [ObservedProcess::Absent, ObservedProcess::Stopped, ObservedProcess::Stopped]);
    observation.nodes.insert(name("d1"), ObservedProcess::Stopped);
    observation.nodes.remove(&name("c1"));
    insta::assert_snapshot!(ProcessPlan::between(&desired_topology(), &observation), @r"
    BLOCKED  the plan cannot be applied, for 2 reasons
      c1 could not be inspected: its state was not collected
      d1 has a data directory here but is not a node of this cluster; move that directory away
      start    a1  zone a  it has no data directory
      start    b1  zone b  it is stopped
    ");
}

#[test]
fn nodes_without_data_dirs_are_started() {
    for third in [ObservedProcess::Stopped, ObservedProcess::Absent] {
        let observation = observation_of(true, [ObservedProcess::Absent, ObservedProcess::Absent, third]);
        let plan = ProcessPlan::between(&desired_topology(), &observation);
        assert_eq!(plan.blockers, []);
        assert_eq!(plan.changes().count(), 3);
    }
}

fn any_observed_process() -> impl Strategy<Value = ObservedProcess> {
    let health = prop_oneof![
        Just(ProcessHealth::Ready),
        Just(ProcessHealth::NotReady { why: "starting".to_owned() }),
        Just(ProcessHealth::Failing { why: "stuck".to_owned() }),
        Just(ProcessHealth::Silent),
    ];
    let drift = proptest::collection::vec(Just("api port".to_owned()), 0..2);
    prop_oneof![
        Just(ObservedProcess::Absent),
        Just(ObservedProcess::Stopped),
        (1..9_u32).prop_map(|pid| ObservedProcess::Died { pid }),
        (1..9_u32).prop_map(|pid| ObservedProcess::ForeignPid { pid, program: "vi".to_owned() }),
        (1..9_u32).prop_map(|pid| ObservedProcess::Unrecorded { pid }),
        Just(ObservedProcess::NotSeen { why: "permission denied".to_owned() }),
        (1..9_u32, 0..120_u64, health, drift).prop_map(|(pid, age, health, drift)| ObservedProcess::Running {
            pid,
            age: Duration::from_secs(age),
            health,
            drift,
        }),
    ]
}

/// Returns the state that results from applying the plan.
fn state_after(plan: &ProcessPlan) -> LocalObservation {
    let nodes =
        plan.steps.iter().map(|step| (step.node.clone(), running_process(1, 1, ProcessHealth::Ready))).collect();
    LocalObservation { nodes, formed: true }
}

proptest! {
    #[test]
    fn every_node_has_a_step_or_blocker(nodes in proptest::collection::vec(any_observed_process(), 3), formed: bool) {
        let nodes: [ObservedProcess; 3] = nodes.try_into().expect("three");
        let plan = ProcessPlan::between(&desired_topology(), &observation_of(formed, nodes));
        prop_assert_eq!(plan.steps.len() + plan.blockers.len(), 3);
        prop_assert!(plan.steps.iter().all(|step| !step.because.is_empty()));
    }

    #[test]
    fn stops_only_owned_processes(nodes in proptest::collection::vec(any_observed_process(), 3)) {
        let nodes: [ObservedProcess; 3] = nodes.try_into().expect("three");
        let observation = observation_of(true, nodes);
        for step in &ProcessPlan::between(&desired_topology(), &observation).steps {
            if let ProcessAction::Restart { pid } = step.action {
                let ours = matches!(observation.nodes[&step.node], ObservedProcess::Running { pid: seen, .. } if seen == pid);
                prop_assert!(ours);
            }
        }
    }

    #[test]
    fn plan_is_empty_after_apply(nodes in proptest::collection::vec(any_observed_process(), 3), formed: bool) {
        let nodes: [ObservedProcess; 3] = nodes.try_into().expect("three");
        let plan = ProcessPlan::between(&desired_topology(), &observation_of(formed, nodes));
        if plan.blockers.is_empty() {
            prop_assert!(ProcessPlan::between(&desired_topology(), &state_after(&plan)).is_empty());
        } else {
            prop_assert!(!plan.is_empty());
        }
    }
}
