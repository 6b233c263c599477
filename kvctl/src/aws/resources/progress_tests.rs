//! The progress lines of a running plan, event by event.

use infra::apply::{ApplyEvent, ApplyEventKind, EventStep, StepVerb};
use infra::plan::{Plan, PlanStep, Risk, StepAction};
use infra::resource::{DesiredResource, ElasticIp, Kind, ResourceKey, Spec, Tags};

use super::progress::{PlanProgress, ProgressState, pluralize_kind};

fn plan(kinds: &[Kind]) -> Plan {
    let step = |(number, kind): (usize, &Kind)| {
        let key = ResourceKey::new(*kind, number.to_string());
        let spec = Spec::ElasticIp(ElasticIp {});
        let resource = DesiredResource {
            key: key.clone(),
            name: format!("n{number}"),
            tags: Tags::new(),
            spec,
            needs: Vec::new(),
        };
        PlanStep {
            key,
            name: format!("n{number}"),
            action: StepAction::Create { resource },
            because: "it does not exist".to_owned(),
            risk: Risk::Safe,
            after: [].into(),
        }
    };
    Plan {
        format: infra::plan::FORMAT,
        cluster: "kvstore-dev".to_owned(),
        basis: String::new(),
        steps: kinds.iter().enumerate().map(step).collect(),
        ids: Vec::new(),
        blockers: Vec::new(),
        notes: Vec::new(),
    }
}

fn event(plan: &Plan, step: usize, at_ms: u64, news: ApplyEventKind) -> ApplyEvent {
    let of = &plan.steps[step];
    let subject = EventStep { step, key: of.key.clone(), name: of.name.clone(), verb: StepVerb::Create };
    ApplyEvent { at_ms, subject: Some(subject), news }
}

#[test]
fn progress_line_shows_count_and_awaited_resource() {
    let plan = plan(&[Kind::NatGateway, Kind::NatGateway, Kind::Vpc]);
    let mut board = PlanProgress::new(&plan);
    let line = |board: &PlanProgress, now| board.line(Kind::NatGateway, now).expect("a line");
    assert_eq!(line(&board, 0).state, ProgressState::Idle);
    assert_eq!(board.record_event(&event(&plan, 0, 0, ApplyEventKind::Started)), Some(Kind::NatGateway));
    let waiting = ApplyEventKind::Waiting { id: "nat-0a1".to_owned(), what: "pending".to_owned(), since_ms: 1000 };
    board.record_event(&event(&plan, 0, 1000, waiting));
    assert_eq!(line(&board, 42_000).text, "0/2, waiting for nat-0a1 (pending 41 s)");
    board.record_event(&event(&plan, 0, 60_000, ApplyEventKind::Done { id: "nat-0a1".to_owned(), took_ms: 60_000 }));
    assert_eq!((line(&board, 60_000).text.as_str(), line(&board, 60_000).state), ("1/2", ProgressState::Working));
    assert_eq!(board.active_kinds(), [Kind::NatGateway]);
    board.record_event(&event(&plan, 1, 61_000, ApplyEventKind::Done { id: "nat-0a2".to_owned(), took_ms: 1 }));
    assert_eq!(line(&board, 61_000).state, ProgressState::Done);
    assert!(board.active_kinds().is_empty());
}

#[test]
fn pluralizes_resource_kinds() {
    for (kind, count, word) in [
        (Kind::NatGateway, 3, "nat gateways"),
        (Kind::Vpc, 1, "vpc"),
        (Kind::NetworkAclEntry, 2, "network acl entries"),
        (Kind::ElasticIp, 3, "elastic ips"),
    ] {
        assert_eq!(pluralize_kind(kind, count), word);
    }
}
