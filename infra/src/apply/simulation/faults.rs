//! Tests that creation and removal converge under seeded mixtures of faults, kills and drift.
//!
//! `KVSTORE_SIMULATION_SEEDS` sets how many seeds each of the four mixtures gets.

use std::time::Duration;

use super::*;
use crate::apply::StepFailureReason;
use crate::provider::FailureClass;
use crate::resource::InternetGateway;

/// Default number of seeds per mixture, which takes a few seconds in a debug build.
const SEEDS: u64 = 40;

fn seed_count() -> u64 {
    std::env::var("KVSTORE_SIMULATION_SEEDS").ok().and_then(|text| text.parse().ok()).unwrap_or(SEEDS)
}

/// Runs three rounds with faults and random kills, then turns the faults off.
fn run_with_faults(case: &mut ApplySimulation, faults: CloudFaults, up: bool) {
    case.world.faults = faults;
    for _ in 0..3 {
        case.kill_before = (case.rng.below(2) == 0).then(|| case.operations + case.rng.below(300));
        case.run_round(up);
    }
    case.kill_before = None;
    case.world.faults = CloudFaults::reliable();
}

/// Creates and removes a cluster, each time with faults first, and checks both final states.
fn check_up_and_down(name: &str, seed: u64, faults: &CloudFaults) -> Result<(), String> {
    let reported = |what: &str, wrong: Vec<String>| match wrong.is_empty() {
        true => Ok(()),
        false => Err(format!("{name}, seed {seed}, {what}: {}", wrong.join("; "))),
    };
    let mut case = ApplySimulation::new(seed, faults.clone());
    run_with_faults(&mut case, faults.clone(), true);
    case.converge(true).map_err(|why| format!("{name}, seed {seed}, up: {why}"))?;
    reported("up", case.violations_after_up())?;
    run_with_faults(&mut case, faults.clone(), false);
    case.converge(false).map_err(|why| format!("{name}, seed {seed}, down: {why}"))?;
    reported("down", case.violations_after_down())
}

fn check_seeds(name: &str, faults: impl Fn(u64) -> CloudFaults) {
    let seeds = seed_count();
    let first = testkit::search::first_seed();
    let wrong: Vec<String> =
        (first..first + seeds).filter_map(|seed| check_up_and_down(name, seed, &faults(seed)).err()).collect();
    assert!(wrong.is_empty(), "{} of {seeds}:\n{}", wrong.len(), wrong.join("\n"));
}

#[test]
fn every_mixture_of_faults_converges() {
    check_seeds("mixture", CloudFaults::mixture);
}

#[test]
fn lost_replies_and_requests_converge() {
    check_seeds("lost", |_| CloudFaults { lost_replies: 200, lost_requests: 200, ..CloudFaults::reliable() });
}

#[test]
fn late_visibility_and_stale_reads_converge() {
    check_seeds("late", |seed| CloudFaults {
        invisible: Duration::from_secs(seed % 30),
        stale: Duration::from_secs(seed % 20),
        lost_replies: 50,
        ..CloudFaults::reliable()
    });
}

#[test]
fn throttling_and_failing_gateways_converge() {
    check_seeds("slow", |_| CloudFaults {
        throttled: 400,
        transient: 100,
        failing_gateways: 400,
        propagation: Duration::from_secs(40),
        ..CloudFaults::reliable()
    });
}

#[test]
fn converges_in_one_run_without_faults() {
    let mut case = ApplySimulation::new(1, CloudFaults::reliable());
    assert!(!case.run_round(true));
    assert!(case.outcomes[0].is_complete(), "{:?}", case.outcomes[0]);
    let changes = case.world.changes();
    assert!(case.run_round(true), "the second run has nothing to do");
    assert_eq!(case.world.changes(), changes, "and changes nothing");
    assert_eq!(case.violations_after_up(), Vec::<String>::new());
    assert!(!case.run_round(false));
    assert!(case.outcomes[1].is_complete(), "{:?}", case.outcomes[1]);
    assert_eq!(case.violations_after_down(), Vec::<String>::new());
}

#[test]
fn cluster_can_be_recreated_after_removal() {
    let mut case = ApplySimulation::new(2, CloudFaults::reliable());
    for up in [true, false, true] {
        case.converge(up).unwrap_or_else(|why| panic!("up {up}: {why}"));
    }
    assert_eq!(case.violations_after_up(), Vec::<String>::new());
}

#[test]
fn deleted_resources_are_recreated() {
    let can_vanish = [
        Kind::Route,
        Kind::RouteTableAssociation,
        Kind::SecurityGroupRule,
        Kind::NetworkAclEntry,
        Kind::NetworkAclAssociation,
        Kind::NatGateway,
        Kind::GatewayEndpoint,
        Kind::LogGroup,
        Kind::FlowLog,
        Kind::LoadBalancer,
        Kind::Listener,
        Kind::ListenerRule,
        Kind::Object,
        Kind::Parameter,
        Kind::Instance,
        Kind::TargetRegistration,
    ];
    let mut made = ApplySimulation::new(4, CloudFaults::reliable());
    made.converge(true).unwrap_or_else(|why| panic!("{why}"));
    for kind in can_vanish.into_iter().filter(|kind| made.desired.iter().any(|one| one.key.kind == *kind)) {
        let mut case =
            ApplySimulation { world: made.world.clone(), ..ApplySimulation::new(4, CloudFaults::reliable()) };
        let id =
            case.world.resources().find(|resource| resource.spec.kind() == kind).map(|resource| resource.id.clone());
        case.world.take(&id.unwrap_or_else(|| panic!("there is a {kind}")));
        assert_ne!(case.violations_after_up(), Vec::<String>::new(), "{kind} is missing");
        case.converge(true).unwrap_or_else(|why| panic!("{kind}: {why}"));
        assert_eq!(case.violations_after_up(), Vec::<String>::new(), "{kind}");
    }
}

#[test]
fn fatal_error_stops_run_and_next_run_resumes() {
    let denied = ["ec2:CreateNatGateway".to_owned()].into();
    let table: [(&str, CloudFaults, FailureClass); 3] = [
        ("denied", CloudFaults { denied, ..CloudFaults::reliable() }, FailureClass::Denied),
        (
            "quota",
            CloudFaults { quotas: [(Kind::ElasticIp, 2)].into(), ..CloudFaults::reliable() },
            FailureClass::Quota,
        ),
        ("capacity", CloudFaults { no_capacity: 1000, ..CloudFaults::reliable() }, FailureClass::Capacity),
    ];
    for (name, faults, class) in table {
        let mut case = ApplySimulation::new(7, faults);
        case.run_round(true);
        let outcome = &case.outcomes[0];
        assert!(!outcome.failed.is_empty(), "{name} stops");
        for failure in &outcome.failed {
            let given = match &failure.reason {
                StepFailureReason::Denied { failure }
                | StepFailureReason::Quota { failure }
                | StepFailureReason::Capacity { failure } => failure.class,
                other => panic!("{name}: {} failed with {other}", failure.key),
            };
            assert_eq!(given, class, "{name}");
        }
        case.world.faults = CloudFaults::reliable();
        case.converge(true).unwrap_or_else(|why| panic!("{name}: {why}"));
        assert_eq!(case.violations_after_up(), Vec::<String>::new(), "{name}");
    }
}

#[test]
fn foreign_resource_blocking_removal_is_reported_and_kept() {
    let mut case = ApplySimulation::new(5, CloudFaults::reliable());
    case.converge(true).unwrap_or_else(|why| panic!("{why}"));
    let ours =
        case.world.resources().find(|resource| resource.spec.kind() == Kind::Instance).expect("there are machines");
    let mut spec = ours.spec.clone();
    if let Spec::Instance(instance) = &mut spec {
        instance.address = "10.0.31.200".parse().expect("an address");
    }
    let unmanaged = FakeResource::settled("i-of-somebody-else", "somebody's", Tags::new(), spec);
    case.world.put(unmanaged.clone());
    assert!(!case.run_round(false));
    let outcome = case.outcomes.last().expect("a run");
    let named = outcome.failed.iter().any(|failure| match &failure.reason {
        StepFailureReason::Blocked { holders, waited_seconds, .. } => {
            *waited_seconds >= 600 && holders.iter().any(|holder| holder.id == unmanaged.id && !holder.ours)
        }
        _ => false,
    });
    assert!(named, "{:?}", outcome.failed);
    assert!(case.world.resources().any(|resource| *resource == unmanaged), "it is left alone");
}

/// A killed run left a gateway that was not yet visible, so the next run created another. The attached one must stay: a
/// VPC has only one, and it cannot be detached while public addresses are in use.
#[test]
fn keeps_attached_internet_gateway_among_duplicates() {
    let mut case = ApplySimulation::new(6, CloudFaults::reliable());
    case.converge(true).unwrap_or_else(|why| panic!("{why}"));
    let attached = case.world.resources().find(|resource| resource.spec.kind() == Kind::InternetGateway).cloned();
    let attached = attached.expect("there is one");
    let detached = Spec::InternetGateway(InternetGateway { vpc: None });
    case.world.put(FakeResource { id: "a-smaller-id".to_owned(), spec: detached, ..attached.clone() });
    let routes = case.world.resources().filter(|resource| resource.spec.kind() == Kind::Route);
    let routes: Vec<String> = routes.map(|route| route.id.clone()).collect();
    for route in routes {
        case.world.take(&route);
    }
    case.converge(true).unwrap_or_else(|why| panic!("{why}"));
    assert_eq!(case.violations_after_up(), Vec::<String>::new());
    assert!(case.world.resources().any(|resource| resource.id == attached.id));
}
