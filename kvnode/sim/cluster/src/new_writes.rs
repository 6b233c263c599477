//! Checks that every kind of new write succeeds again soon after the last fault, with every form of idempotency key.
//!
//! A probe sends each request once, so a retry cannot hide a failure. It starts again after a failure, until all its
//! requests succeed in a row. The only exception is that of `docs/usage/errors.md`: a request without an issue time may
//! be `forgotten` after all replicas of its key have crashed.

use std::time::Duration;

use kvnode_api::types::BatchResponse;
use kvsim_world::host::Host;
use kvsim_world::time::{self, Instant};
use rand::rngs::StdRng;
use serde_json::json;

use crate::clients::PendingWrite;
use crate::crowd::CROWDED_KEY;
use crate::history::WriteCondition;
use crate::http::{SendFailure, SimRequest, SimResponse};
use crate::plan::{NODE_NAMES, pick};
use crate::retries::format_uuid;
use crate::run::{Rule, Sim, sleep_millis};
use crate::stores::parse_key;
use crate::update_history::COUNTER_KEY;

/// A request that begins this long after the last fault must succeed.
const RECOVERY_BOUND: Duration = Duration::from_secs(25);
/// For how long the manual allows `forgotten` after all replicas have crashed.
const FORGOTTEN_AFTER_CRASH: Duration = Duration::from_secs(70);

/// The headers that identify a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeyForm {
    None,
    RandomUuid,
    TimedUuid,
    Text,
    /// `Kv-Operation` and `Kv-Issued`, as the client libraries send them.
    Operation,
}

impl KeyForm {
    pub(crate) const ALL: [Self; 5] = [Self::None, Self::RandomUuid, Self::TimedUuid, Self::Text, Self::Operation];

    /// Gives the request an idempotency key that no other request of the run has.
    pub(crate) fn add_to(self, sim: &Sim, request: SimRequest) -> SimRequest {
        /// No `Caller` has this number.
        const CLIENT: usize = 0xfff;

        let number = sim.single_requests.replace(sim.single_requests.get() + 1);
        let seconds = Host::OUTSIDE.wall_micros() / 1_000_000;
        let text = format!("job-{number}");
        match self {
            Self::None => request,
            Self::RandomUuid => request.header("idempotency-key", &format_uuid(4, seconds, CLIENT, number)),
            Self::TimedUuid => request.header("idempotency-key", &format_uuid(7, seconds, CLIENT, number)),
            Self::Text => request.header("idempotency-key", &text),
            // A plain write takes no `Kv-Operation`.
            Self::Operation if request.is_plain() => request,
            Self::Operation => request.header("kv-operation", &text).header("kv-issued", &seconds.to_string()),
        }
    }
}

/// The reason that a probe stopped.
enum ProbeError {
    /// The manual allows this failure.
    Excused,
    Failed {
        began: Instant,
        text: String,
    },
}

/// Sends new requests with one form of idempotency key for one key, through random ring members.
struct Probe<'a> {
    sim: &'a Sim,
    random: StdRng,
    key: &'a str,
    form: KeyForm,
}

/// Checks every kind of write on the key that crowds use, and checks the counter. Nobody watches these keys.
pub(crate) async fn check_unwatched_keys(sim: &Sim, faults_ended: Instant) {
    check_key(sim, CROWDED_KEY, faults_ended, async |probe| probe.send_every_kind().await).await;
    if sim.plan.workload.updaters > 0 {
        check_key(sim, COUNTER_KEY, faults_ended, async |probe| probe.send_refused_increment().await).await;
    }
}

/// Checks the workload's busiest key. A write would hide that a replica or a watcher has missed an earlier one, so call
/// this after those checks.
pub(crate) async fn check_hot_key(sim: &Sim, faults_ended: Instant) {
    if sim.plan.workload.clients > 0 {
        check_key(sim, "k/hot0", faults_ended, async |probe| probe.send_recorded_put().await).await;
    }
}

async fn check_key(
    sim: &Sim,
    key: &str,
    faults_ended: Instant,
    send: impl AsyncFn(&mut Probe<'_>) -> Result<(), ProbeError>,
) {
    let mut probe = Probe { sim, random: sim.random(700), key, form: KeyForm::None };
    for form in KeyForm::ALL {
        probe.form = form;
        while let Err(ProbeError::Failed { began, text }) = send(&mut probe).await {
            if has_lasting_damage(sim) {
                return sim.count("new writes that fail after lasting damage", 1);
            }
            if began >= faults_ended + RECOVERY_BOUND {
                return sim.fail(Rule::Recovery, format!("{:.0?} after the last fault, {text}", began - faults_ended));
            }
            sleep_millis(1000).await;
        }
    }
}

/// Whether a fault has not ended: two lost stores need an operator, and a corrupt one can stop its node at any time.
fn has_lasting_damage(sim: &Sim) -> bool {
    sim.stores.borrow().lost_count() >= 2 || !sim.history.borrow().corrupted.is_empty()
}

impl Probe<'_> {
    /// Each write leaves the state in which the next one must be applied.
    async fn send_every_kind(&mut self) -> Result<(), ProbeError> {
        let target = format!("/v1/kv/{}", self.key);
        let put = |query: &str| SimRequest::new(format!("PUT {target}{query}")).body("0".to_owned());
        let post = |query: &str| SimRequest::new(format!("POST {target}{query}"));
        let delete = SimRequest::new(format!("DELETE {target}"));

        self.apply(delete.clone()).await?;
        let created = self.apply(put("").header("if-none-match", "*")).await?;
        self.apply(put("").header("if-match", created.header("etag").unwrap_or_default())).await?;
        self.apply(post("?op=increment")).await?;
        self.apply(post("?op=renew&ttl=1h")).await?;
        self.apply(put("?keep_ttl=true")).await?;
        self.apply(delete.header("if-match", "*")).await?;
        self.apply(put("")).await?;

        let operations = json!({ "operations": [{ "op": "put", "key": self.key, "value": "MA==" }] });
        let is_applied = |response: &SimResponse| {
            response.json::<BatchResponse>().is_some_and(|batch| batch.results.iter().all(|it| it.status < 300))
        };
        self.expect(SimRequest::new("POST /v1/batch").json(&operations), is_applied).await.map(drop)
    }

    /// The replicas must first recognize the increment as new. Its condition then keeps it out of the counter's history.
    async fn send_refused_increment(&mut self) -> Result<(), ProbeError> {
        let request = SimRequest::new(format!("POST /v1/kv/{}?op=increment", self.key)).header("if-match", "\"1-1-1\"");
        self.expect(request, |response| response.status == 412).await.map(drop)
    }

    async fn send_recorded_put(&mut self) -> Result<(), ProbeError> {
        let write = PendingWrite::begin(self.sim, self.key, false, WriteCondition::None, None);
        let result = self.apply(write.request("quorum", None)).await;
        write.conclude(result.as_ref().cloned().map_err(|_| SendFailure::NoResponse));
        result.map(drop)
    }

    async fn apply(&mut self, request: SimRequest) -> Result<SimResponse, ProbeError> {
        self.expect(request, |response| response.status < 300).await
    }

    async fn expect(
        &mut self,
        request: SimRequest,
        is_right: impl Fn(&SimResponse) -> bool,
    ) -> Result<SimResponse, ProbeError> {
        let sim = self.sim;
        let request = self.form.add_to(sim, request);
        let node = self.pick_member();
        let began = time::now();

        let result = match request.send(sim, node).await {
            Ok(response) if is_right(&response) => {
                sim.count("new writes after the faults", 1);
                return Ok(response);
            }
            Ok(response) if response.body.contains("forgotten") && self.may_be_forgotten() => {
                sim.count("new writes forgotten after all replicas crashed", 1);
                return Err(ProbeError::Excused);
            }
            Ok(response) => response.to_string(),
            Err(failure) => format!("{failure:?}"),
        };
        let text = format!("{request} through {} ends as {result}", NODE_NAMES[node]);
        sim.trace(format_args!("  {text}"));
        Err(ProbeError::Failed { began, text })
    }

    fn pick_member(&mut self) -> usize {
        let stores = self.sim.stores.borrow();
        let ring = stores.ring().expect("the cluster was formed");
        let members: Vec<_> = ring.nodes().iter().map(|node| node_index(node.name.as_str())).collect();
        pick(&mut self.random, &members)
    }

    fn may_be_forgotten(&self) -> bool {
        let stores = self.sim.stores.borrow();
        let ring = stores.ring().expect("the cluster was formed");
        let mut replicas = ring.replicas(ring.partition_of(&parse_key(self.key)));
        let has_crashed = |name| self.sim.nodes.get(node_index(name)).has_crashed_within(FORGOTTEN_AFTER_CRASH);
        matches!(self.form, KeyForm::RandomUuid | KeyForm::Text) && replicas.all(|node| has_crashed(node.name.as_str()))
    }
}

fn node_index(name: &str) -> usize {
    NODE_NAMES.iter().position(|other| *other == name).expect("a node of the plan")
}
