//! The log and `/v1/status/leader` say why requests fail.

use std::sync::Arc;
use std::time::Duration;

use kvnode_runtime::clock;
use parking_lot::Mutex;

use crate::failure::{Denial, Failure, Outage};
use crate::outage::{Evidence, Readiness, is_outage};
use crate::warnings::Warnings;

#[test]
fn each_cause_is_logged_once_while_it_lasts_and_without_its_key() {
    let lines = Arc::new(Mutex::new(Vec::new()));
    let log = Arc::clone(&lines);
    let warnings = Warnings::new(Box::new(move |line| log.lock().push(line.to_owned())), "s/".parse().unwrap());
    let detail = || "secret-key".to_owned();
    let causes = [
        (Failure::Denied(Denial::Token, detail()), "revoked"),
        (Failure::Denied(Denial::Key, detail()), "denied a key"),
        (Failure::Denied(Denial::Key, detail()).on_sessions(), "allow it write:s/"),
        (Failure::Outage(Outage::Untrusted, detail()), "CA"),
        (Failure::Outage(Outage::Unreachable, detail()), "no node responds"),
        (Failure::Outage(Outage::NoQuorum, detail()), "no quorum"),
        (Failure::RateLimited(detail()), "rate"),
        (Failure::Unavailable(detail()), "time out"),
    ];

    let start = clock::monotonic_now();
    for (seconds, is_logged) in [(0, true), (59, false), (118, false), (178, true)] {
        for (failure, words) in &causes {
            warnings.report("GET /v1/kv", failure, start + Duration::from_secs(seconds));
            let line = lines.lock().pop();
            assert_eq!(line.map(|line| line.contains(words) && !line.contains("secret")), is_logged.then_some(true));
        }
    }
}

#[test]
fn an_outage_needs_evidence() {
    let at = clock::monotonic_now();
    let outages = |was_served: Option<bool>, age| {
        let last_request = was_served.map(|was_served| Evidence { at, was_served });
        [Readiness::Ready, Readiness::Unknown, Readiness::NotReady]
            .map(|readiness| is_outage(readiness, last_request, at + Duration::from_secs(age)))
    };
    assert_eq!(outages(None, 0), [false, false, true]);
    assert_eq!(outages(Some(true), 0), [false, false, false]);
    assert_eq!(outages(Some(true), 1), [false, false, true]);
    assert_eq!(outages(Some(false), 29), [false, true, true]);
    assert_eq!(outages(Some(false), 30), [false, false, true]);
}
