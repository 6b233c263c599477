//! Clients of increments, renewals and puts that keep the TTL, with checks of their results and of version order.
//!
//! These clients have their own keys. Each result is checked on arrival against the disks, and against all results that
//! arrived before its request was first sent. It is also recorded for the search in `update_history`.

use std::collections::BTreeMap;
use std::time::Duration;

use audit::checker::order::CallSpan;
use rand::RngExt as _;

use crate::clients::min_stamp_for_etag;
use crate::history;
use crate::http::{SendFailure, SimRequest, SimResponse};
use crate::linearizable::nanos;
use crate::plan::{NODE_NAMES, pick};
use crate::retries::Caller;
use crate::run::{Rule, Sim};
use crate::stores::parse_key;
use crate::update_history::{COUNTER_KEY, CounterAction, LEASE_KEY, LeaseAction, LeaseEffect, LeaseView};

/// The results that all update clients have received.
#[derive(Default)]
pub(crate) struct UpdateObservations {
    /// The version returned with each counter value.
    numbers: BTreeMap<u64, String>,
    /// The highest version of the lease.
    lease: String,
}

/// Performs one random operation.
pub(crate) async fn run_random_operation(sim: &Sim, caller: &mut Caller) {
    let is_named = caller.random.random_ratio(sim.plan.workload.named_percent, 100);
    match caller.random.random_range(0..8) {
        0 => read_counter(sim, caller.pick_node()).await,
        1 | 2 => change_lease(sim, caller, is_named).await,
        _ => increment(sim, caller, is_named).await,
    };
}

fn header<'a>(response: &'a SimResponse, name: &str) -> &'a str {
    response.header(name).unwrap_or_default()
}

fn check(sim: &Sim, key: &str, holds: bool, what: &str, response: &SimResponse) {
    if !holds && !sim.history.borrow().is_exempt(key) {
        sim.fail(Rule::Linearizable, format!("{key}: {what}: {response}"));
    }
}

async fn read(sim: &Sim, node: usize, key: &str) -> Option<(CallSpan, SimResponse)> {
    let from = history::now();
    let response =
        SimRequest::new(format!("GET /v1/kv/{key}")).send(sim, node).await.ok().filter(SimResponse::is_decided)?;
    sim.trace(format_args!("  get {key} at {}: {response}", NODE_NAMES[node]));
    if response.status == 200 {
        sim.stores.borrow_mut().on_read(sim, &parse_key(key), min_stamp_for_etag(header(&response, "etag")));
    }
    Some((CallSpan { from, to: Some(history::now()), is_read: true }, response))
}

/// Sends a write. Returns `None` if it failed without an effect, and no response if its outcome is unknown.
async fn write(
    sim: &Sim,
    caller: &mut Caller,
    key: &str,
    request: SimRequest,
    is_named: bool,
) -> Option<(CallSpan, Option<SimResponse>)> {
    let from = history::now();
    let node = caller.pick_node();
    let result = if is_named {
        caller.send(key, request).await
    } else {
        sim.trace(format_args!("  {request} -> {}", NODE_NAMES[node]));
        request
            .send(sim, node)
            .await
            .inspect(|response| sim.trace(format_args!("  {request} at {}: {response}", NODE_NAMES[node])))
    };
    match result {
        Ok(response) if response.is_decided() => {
            if let Some(etag) = response.header("etag").filter(|_| response.status < 300) {
                sim.stores.borrow_mut().on_written(sim, &parse_key(key), min_stamp_for_etag(etag));
            }
            Some((CallSpan { from, to: Some(history::now()), is_read: response.status >= 300 }, Some(response)))
        }
        Ok(response) if response.is_not_applied() => {
            check(sim, key, response.status != 409, "the value does not suit the update", &response);
            None
        }
        Err(SendFailure::NotSent) => None,
        _ => Some((CallSpan { from, to: None, is_read: false }, None)),
    }
}

pub(crate) async fn read_counter(sim: &Sim, node: usize) -> Option<()> {
    let (call, response) = read(sim, node, COUNTER_KEY).await?;
    sim.history.borrow_mut().updates.counter.push((call, CounterAction::Read(response.body.parse().unwrap_or(0))));
    Some(())
}

pub(crate) async fn increment(sim: &Sim, caller: &mut Caller, is_named: bool) -> Option<()> {
    let request = SimRequest::new(format!("POST /v1/kv/{COUNTER_KEY}?op=increment"));
    let (call, response) = write(sim, caller, COUNTER_KEY, request, is_named).await?;
    let number = response.as_ref().map(|response| response.body.parse().unwrap_or(0));
    sim.history.borrow_mut().updates.counter.push((call, CounterAction::Increment(number)));
    let (number, response) = number.zip(response)?;
    let (version, numbers) = (header(&response, "kv-version"), &mut sim.seen_updates.borrow_mut().numbers);
    let is_ordered = numbers.range(..number).next_back().is_none_or(|(_, lower)| lower.as_str() < version)
        && numbers.range(number..).next().is_none_or(|(other, higher)| *other > number && higher.as_str() > version);
    check(sim, COUNTER_KEY, is_ordered, "numbers and versions are not in one order", &response);
    numbers.insert(number, version.to_owned());
    sim.count("increments", 1);
    Some(())
}

/// Returns what a read or a refusal shows of the lease.
fn parse_lease_view(response: &SimResponse) -> LeaseView {
    let text = (response.status == 200).then(|| response.body.clone());
    response.header("etag").map_or(LeaseView::Absent, |etag| LeaseView::Present { etag: etag.to_owned(), text })
}

fn lease_observation(response: &SimResponse) -> LeaseAction {
    LeaseAction { view: parse_lease_view(response), effect: LeaseEffect::None, etag: None }
}

async fn read_lease(sim: &Sim, node: usize) -> Option<SimResponse> {
    let (call, response) = read(sim, node, LEASE_KEY).await?;
    sim.history.borrow_mut().updates.lease.push((call, lease_observation(&response)));
    Some(response)
}

/// Draws a write that follows a read of the lease. Updates send `If-Match`, so their result is predictable.
fn draw_lease_write(caller: &mut Caller, read: &SimResponse) -> (SimRequest, LeaseView, LeaseEffect) {
    let ttl = pick(&mut caller.random, &[1, 5, 3600]);
    let text = history::now().to_string();
    let target = format!("/v1/kv/{LEASE_KEY}");
    let expires_from = history::now() + nanos(Duration::from_secs(ttl));
    let put = |query: &str| SimRequest::new(format!("PUT {target}?ttl={ttl}s{query}")).body(text.clone());
    match (caller.random.random_range(0..6), read.header("etag")) {
        (0, _) => (SimRequest::new(format!("DELETE {target}")), LeaseView::Anything, LeaseEffect::Delete),
        (1, _) => (put(""), LeaseView::Anything, LeaseEffect::Put { text, expires_from }),
        (_, None) => (put("").header("if-none-match", "*"), LeaseView::Absent, LeaseEffect::Put { text, expires_from }),
        (2 | 3, Some(etag)) => {
            (put("&keep_ttl=true").header("if-match", etag), parse_lease_view(read), LeaseEffect::KeepTtl { text })
        }
        (_, Some(etag)) => {
            let renew = SimRequest::new(format!("POST {target}?op=renew&ttl={ttl}s"));
            (renew.header("if-match", etag), parse_lease_view(read), LeaseEffect::Renew { expires_from })
        }
    }
}

/// Writes a key that is often deleted or expired.
async fn change_lease(sim: &Sim, caller: &mut Caller, is_named: bool) -> Option<()> {
    let before = sim.seen_updates.borrow().lease.clone();
    let read = read_lease(sim, caller.pick_node()).await?;
    check(
        sim,
        LEASE_KEY,
        read.status != 200 || header(&read, "kv-version") >= before.as_str(),
        "a read went back",
        &read,
    );
    let (request, view, effect) = draw_lease_write(caller, &read);
    let keeps_ttl = matches!(effect, LeaseEffect::KeepTtl { .. });
    let is_conditional = !matches!(view, LeaseView::Anything);
    let may_lack_expiry = is_named && matches!(view, LeaseView::Absent);
    let (call, written) = write(sim, caller, LEASE_KEY, request, is_named && is_conditional).await?;
    let action = match &written {
        Some(refusal) if call.is_read => {
            check(
                sim,
                LEASE_KEY,
                refusal.header("etag") != read.header("etag"),
                "a condition that holds was refused",
                refusal,
            );
            lease_observation(refusal)
        }
        _ => LeaseAction { view, effect, etag: written.as_ref().map(|it| header(it, "etag").to_owned()) },
    };
    sim.history.borrow_mut().updates.lease.push((call, action));
    let written = written.filter(|written| written.status < 300)?;
    let version = header(&written, "kv-version");
    let expires = header(&written, "kv-expires");
    let is_higher = version > before.as_str() && version > header(&read, "kv-version");
    check(sim, LEASE_KEY, is_higher, "a version did not increase", &written);
    check(sim, LEASE_KEY, !keeps_ttl || expires == header(&read, "kv-expires"), "the TTL was not kept", &written);
    let highest = sim.seen_updates.borrow().lease.as_str().max(version).to_owned();
    sim.seen_updates.borrow_mut().lease = highest;
    sim.count("lease writes", 1);
    let after = read_lease(sim, caller.pick_node()).await?;
    let is_same = header(&after, "kv-expires") == expires || (may_lack_expiry && expires.is_empty());
    check(sim, LEASE_KEY, header(&after, "kv-version") != version || is_same, "a read differs from its write", &after);
    Some(())
}
