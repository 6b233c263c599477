//! Converts the reports of the SSM agents and the load balancer into a roll's observation. Pure.
//!
//! `nodes` parses the nodes' responses, as for every provider. Missing information is never assumed to be
//! good: a node whose load balancer state cannot be read counts as unresponsive.

use std::collections::BTreeMap;

use infra::observed::{ObservedResource, ResourceStatus};
use infra::provider::CloudFailure;
use infra::resource::{Reference, Spec};
use infra::topology::{NodeName, ZoneName};
use kvnode_api::types::{ClusterDocument, LeaseDocument, PartitionsDocument, Problem, RingDocument};

use super::agents::{AgentError, AgentReport};
use super::remote_command::AgentResponse;
use crate::nodes::lease::LeaseVote;
use crate::nodes::observation::{NodeObservation, ObservedRing, RollNodeReport, TargetState};
use crate::nodes::report::{self, NodeResponses};

/// Load balancer target states by instance id; `None` if there is no load balancer.
pub(super) type TargetStates = Option<BTreeMap<String, TargetState>>;

/// Returns the observation of each node.
pub(super) fn node_observations(
    reported: BTreeMap<NodeName, Result<AgentReport, AgentError>>,
    target_states: &Result<TargetStates, CloudFailure>,
    instances: &BTreeMap<NodeName, Option<String>>,
) -> BTreeMap<NodeName, NodeObservation> {
    // Compare clocks with NTP time if every instance has it, and otherwise with ours. Mixing the two references would
    // show skew where there is none.
    let has_ntp_offset = |report: &AgentReport| report.correction.is_some();
    let all_have_ntp = reported.values().flatten().all(has_ntp_offset);

    let mut observations = BTreeMap::new();
    for (name, result) in reported {
        let report =
            result.map_err(|error| error.to_string()).and_then(|report| parse_node_report(&report, all_have_ntp));
        let instance = instances.get(&name).and_then(Option::as_ref);
        let observation = match report {
            Ok(report) => with_target_state(report, instance, target_states),
            Err(why) => NodeObservation::Silent { why },
        };
        observations.insert(name, observation);
    }
    observations
}

/// Completes a node's report with the state of its instance in the load balancer, if the cluster has one.
fn with_target_state(
    report: RollNodeReport,
    instance: Option<&String>,
    target_states: &Result<TargetStates, CloudFailure>,
) -> NodeObservation {
    let balancer = match target_states {
        Ok(None) => None,
        Ok(Some(states)) => {
            let registered = instance.and_then(|instance| states.get(instance));
            Some(registered.cloned().unwrap_or(TargetState::Out))
        }
        Err(failure) => {
            return NodeObservation::Silent { why: format!("cannot read the load balancer's state: {failure}") };
        }
    };
    NodeObservation::Answers(Box::new(RollNodeReport { balancer, ..report }))
}

/// Parses the responses to `/v1/cluster`, `/readyz?verbose` and `/metrics`.
fn parse_node_report(reported: &AgentReport, all_have_ntp: bool) -> Result<RollNodeReport, String> {
    let [cluster, readyz, metrics] = reported.responses.as_slice() else {
        return Err("it sent an unexpected response".to_owned());
    };
    // The status of `/readyz` is not checked, because a node that is not ready still sends a valid report.
    if let Some(refused) = [cluster, metrics].into_iter().find(|response| response.status != 200) {
        return Err(error_message(refused));
    }
    let document: ClusterDocument =
        serde_json::from_slice(&cluster.body).map_err(|error| format!("its answer cannot be read: {error}"))?;

    // The node's clock is later compared with the times of this round trip. They are in NTP time if every instance has
    // it, and otherwise by kvctl's clock.
    let round_trip = match reported.correction {
        Some(correction) if all_have_ntp => correction.apply(cluster.round_trip),
        _ => reported.round_trip,
    };
    let readyz = readyz.text();
    let metrics = metrics.text();
    Ok(report::build_node_report(&NodeResponses {
        cluster: &document,
        readyz: &readyz,
        metrics: &metrics,
        asked: round_trip,
    }))
}

/// Returns the instance id and state of a load balancer target.
pub(super) fn target_state(found: &ObservedResource) -> Option<(String, TargetState)> {
    let Spec::TargetRegistration(registration) = &found.spec else { return None };
    let Reference::Id(instance) = &registration.instance else { return None };
    let target_state = match &found.condition {
        ResourceStatus::Ready => TargetState::InService,
        ResourceStatus::Deleting { .. } => TargetState::Draining,
        ResourceStatus::Gone => TargetState::Out,
        ResourceStatus::Pending { state: why } | ResourceStatus::Failed { reason: why } => {
            TargetState::Unhealthy { why: why.clone() }
        }
    };
    Some((instance.clone(), target_state))
}

/// Returns a node's epoch and its hash, or `None` if the node has no epoch or did not respond.
pub(super) fn parse_epoch<'a>(
    (name, (_, seen)): (&'a NodeName, &(ZoneName, NodeObservation)),
) -> Option<(u64, String, &'a NodeName)> {
    let NodeObservation::Answers(report) = seen else { return None };
    let (number, hash) = &report.epoch;
    if *number == 0 { None } else { Some((*number, hash.clone(), name)) }
}

/// Parses the responses to `/v1/partitions` and `/v1/ring`.
pub(super) fn parse_ring(reported: &AgentReport) -> Option<ObservedRing> {
    let body =
        |at: usize| reported.responses.get(at).filter(|response| response.status == 200).map(|response| &response.body);
    let ring = report::to_observed_ring(&serde_json::from_slice::<PartitionsDocument>(body(0)?).ok()?)?;
    let change = serde_json::from_slice::<RingDocument>(body(1)?).ok()?.change;
    Some(ObservedRing { moving: change.map_or(0, |change| change.moving.len()), ..ring })
}

/// Returns the error message of an unsuccessful response.
pub(super) fn error_message(response: &AgentResponse) -> String {
    match serde_json::from_slice::<Problem>(&response.body) {
        Ok(problem) => format!("{}: {}", response.status, problem.detail),
        Err(_) if response.status == 0 => response.text(),
        Err(_) => format!("HTTP status {}", response.status),
    }
}

/// Parses the response to a lease request.
pub(super) fn parse_lease_vote(reported: Result<AgentReport, AgentError>) -> LeaseVote {
    let response = match reported {
        Ok(reported) => reported.responses.into_iter().next(),
        Err(error) => return LeaseVote::Silent { why: error.to_string() },
    };
    let Some(response) = response else { return LeaseVote::Silent { why: "it sent no response".to_owned() } };
    match (response.status, serde_json::from_slice::<LeaseDocument>(&response.body)) {
        (200, Ok(document)) => LeaseVote::of_response(document),
        _ => LeaseVote::Silent { why: error_message(&response) },
    }
}

#[cfg(test)]
mod tests {
    use infra::provider::FailureClass;
    use infra::resource::TargetRegistration;

    use super::*;
    use crate::nodes::report::RoundTrip;

    fn name(text: &str) -> NodeName {
        text.parse().expect("a name")
    }

    fn answer(status: u16, body: &str) -> AgentResponse {
        AgentResponse { status, round_trip: RoundTrip { sent: 50, answered: 70 }, body: body.as_bytes().to_vec() }
    }

    fn reported(responses: &[(u16, &str)]) -> Result<AgentReport, AgentError> {
        let responses = responses.iter().map(|(status, body)| answer(*status, body)).collect();
        Ok(AgentReport { responses, correction: None, round_trip: RoundTrip { sent: 0, answered: 100 } })
    }

    const CLUSTER: &str = r#"{"epoch":3,"epoch_hash":"beef","replicas":3,"partitions":8,
        "partition_status":{"ok":8,"degraded":0,"quorum":0,"unavailable":0},
        "this_node":{"id":"1","pid":41,"uptime_seconds":5,"draining":false,"store_bytes":0,"records":0,"hints":{},
        "hint_bytes":0,"dirty":{},"health_score":0,"started":"now","now_micros":60,"requests_in_flight":2},"nodes":[]}"#;

    #[test]
    fn observation_combines_responses_and_target_state() {
        let instances: BTreeMap<NodeName, Option<String>> =
            [("a1", "i-1"), ("b1", "i-2"), ("c1", "i-3")].map(|(node, id)| (name(node), Some(id.to_owned()))).into();
        let good = [(200, CLUSTER), (200, "ok"), (200, "")];
        let all = || {
            let silent = [(0, "refused; kvnode.service is failed"), (0, ""), (0, "")];
            [(name("a1"), reported(&good)), (name("b1"), reported(&good)), (name("c1"), reported(&silent))].into()
        };
        let target_states = Ok(Some([("i-1".to_owned(), TargetState::InService)].into()));
        let observations = node_observations(all(), &target_states, &instances);
        let balancer = |node: &str| match &observations[&name(node)] {
            NodeObservation::Answers(report) => Ok((report.balancer.clone(), report.clock.micros)),
            NodeObservation::Silent { why } => Err(why.clone()),
        };
        assert_eq!(balancer("a1"), Ok((Some(TargetState::InService), 10)), "by our clock");
        assert_eq!(balancer("b1"), Ok((Some(TargetState::Out), 10)));
        assert_eq!(balancer("c1"), Err("refused; kvnode.service is failed".to_owned()));
        let (action, code, message) = ("elb:Describe".to_owned(), "Throttling".to_owned(), "no".to_owned());
        let unseen = Err(CloudFailure { action, code, message, class: FailureClass::Throttled });
        let observations = node_observations(all(), &unseen, &instances);
        assert!(
            observations.values().all(|seen| matches!(seen, NodeObservation::Silent { .. })),
            "nobody knows where requests go"
        );
    }

    #[test]
    fn ring_counts_moving_partitions() {
        use crate::nodes::forecast::tests as sample;

        let (mut document, partitions) = sample::ring(&[&["a1", "b1", "c1"]]);
        document.change = Some(sample::change(&[(0, "a1", "a2"), (1, "a1", "a2")], &[]));
        let partitions = serde_json::to_string(&partitions).expect("JSON");
        let document = serde_json::to_string(&document).expect("JSON");
        let moving =
            |status| parse_ring(&reported(&[(200, &partitions), (status, &document)]).ok()?).map(|it| it.moving);
        assert_eq!([moving(200), moving(503)], [Some(2), None]);
    }

    #[test]
    fn maps_target_conditions_to_states() {
        let text = |text: &str| text.to_owned();
        for (condition, expected) in [
            (ResourceStatus::Ready, TargetState::InService),
            (ResourceStatus::Deleting { state: text("draining") }, TargetState::Draining),
            (ResourceStatus::Gone, TargetState::Out),
            (ResourceStatus::Pending { state: text("initial") }, TargetState::Unhealthy { why: text("initial") }),
        ] {
            let (target_group, instance) = (Reference::Id(text("arn")), Reference::Id(text("i-1")));
            let spec = Spec::TargetRegistration(TargetRegistration { target_group, instance, port: 8080 });
            let found =
                ObservedResource { id: text("arn/i-1/8080"), name: String::new(), tags: [].into(), spec, condition };
            assert_eq!(target_state(&found), Some((text("i-1"), expected)));
        }
    }

    #[test]
    fn maps_lease_responses_to_votes() {
        let document = |granted: bool| format!(r#"{{"granted":{granted},"id":"1","holder":"ann","until":"noon"}}"#);
        let held = LeaseVote::Held { id: "1".to_owned(), holder: "ann".to_owned(), until: "noon".to_owned() };
        for (status, body, expected) in [
            (200, document(true), LeaseVote::Granted),
            (200, document(false), held),
            (503, String::new(), LeaseVote::Silent { why: "HTTP status 503".to_owned() }),
        ] {
            assert_eq!(parse_lease_vote(reported(&[(status, body.as_str())])), expected);
        }
    }
}
