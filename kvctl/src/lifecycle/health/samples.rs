//! Health documents for tests, assessed by the daemon's own model.
//!
//! The cluster has the nodes a1, b1 and c1, and 16 partitions.

use kvnode_api::health::{self, Contact, Facts, Member};
use kvnode_api::types::{HealthDocument, NodeReport, NodeState};

/// Returns the health that c1 reports while a1 is in this state.
pub(crate) fn assessed(state_of_a1: NodeState) -> HealthDocument {
    let report = NodeReport { epoch: 7, uptime_seconds: 600, ..NodeReport::default() };
    let member = |name: &str, state: NodeState| Member {
        id: name.to_owned(),
        name: name.to_owned(),
        zone: name[..1].to_owned(),
        ring_zone: Some(name[..1].to_owned()),
        api: String::new(),
        version: "0.5.0".to_owned(),
        state,
        since_micros: 0,
        leaving: false,
        rebuilding: false,
        clock: None,
        contact: if state == NodeState::Alive { Contact::Reported(Box::new(report.clone())) } else { Contact::Silent },
    };
    health::assess(&Facts {
        observer: "c1".to_owned(),
        now_micros: 600_000_000,
        epoch: 7,
        replicas: 3,
        members: vec![member("a1", state_of_a1), member("b1", NodeState::Alive), member("c1", NodeState::Alive)],
        assignment: vec![vec![0, 1, 2]; 16],
        moves: Vec::new(),
        aborted: false,
        changed_micros: 0,
    })
}
