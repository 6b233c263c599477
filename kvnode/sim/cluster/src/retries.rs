//! Retries a request with an idempotency key as the shipped clients do, through a proxy that may hold an attempt back.
//!
//! An attempt that its client has given up can still arrive, from the proxy or from the socket of a paused node. All
//! attempts that are decided must have the same result. Clients of release 0.3.0 send no issue time and are safe for
//! only a minute, so the network discards their attempts after that.
//!
//! Some requests send `Idempotency-Key` instead, as a program without a library does. Some reuse the key of a different
//! request by mistake, and a success must then still mean that they were applied.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use kvsim_world::host::Host;
use kvsim_world::time::{self, Instant};
use rand::RngExt as _;
use rand::rngs::StdRng;
use tokio::sync::oneshot;

use crate::http::{Forgetting, SendFailure, SimRequest, SimResponse};
use crate::plan::{NODE_NAMES, pick};
use crate::run::{Rule, Sim, sleep_millis};

/// The shipped clients' limits for a request with all its retries, and for one attempt.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the proxy keeps a connection open that its client has left.
const PROXY_TIMEOUT: Duration = Duration::from_secs(600);
/// A minute, less the two seconds that an attempt may spend in the cluster.
const UNTIMED_LIFETIME: Duration = Duration::from_secs(58);

/// The time that a client sends as `Kv-Issued`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Timing {
    /// The client sends no issue time, like release 0.3.0.
    Untimed,
    Right,
    /// An issue time that is off by a different amount for each request.
    Wrong,
    /// A time that is too early, but that nodes accept.
    Behind,
}

/// One sequential client.
pub(crate) struct Caller {
    pub(crate) sim: Rc<Sim>,
    pub(crate) random: StdRng,
    pub(crate) timing: Timing,
    /// The shares of requests that belong to the client's session, and that the proxy holds back, in percent.
    pub(crate) session_percent: u32,
    pub(crate) held_percent: u32,
    /// The node that gets all requests. Without it, each request goes to a random node.
    pub(crate) only_node: Option<usize>,
    /// The `timeout` parameter of the client's writes.
    pub(crate) timeout: Option<Duration>,
    id: usize,
    sequence: u64,
    /// The last `Kv-Time`, and when it arrived.
    cluster_time: (u64, Instant),
    /// The last request for each key, unless its name has been used twice.
    last_requests: BTreeMap<String, (SimRequest, RequestName)>,
}

/// The source of the headers that identify a request.
#[derive(Clone, Copy)]
struct RequestName {
    form: NameForm,
    sequence: u64,
    issued: u64,
    has_wrong_time: bool,
    is_reused: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum NameForm {
    Operation,
    Session,
    /// `Idempotency-Key`, with a UUID of version 7, or of version 4 if the client is untimed.
    Standard,
}

/// Draws no number for a share of 0, so that an unused behaviour does not change a plan's other choices.
pub(crate) fn happens(random: &mut StdRng, percent: u32) -> bool {
    percent > 0 && random.random_ratio(percent, 100)
}

/// Returns a UUID with a time in the place where version 7 has it.
pub(crate) fn format_uuid(version: u8, seconds: u64, client: usize, sequence: u64) -> String {
    let millis = seconds * 1000;
    format!("{:08x}-{:04x}-{version}000-8{client:03x}-{sequence:012x}", millis >> 16, millis & 0xffff)
}

/// The state that the attempts of one request share.
struct Attempts {
    sim: Rc<Sim>,
    key: String,
    first_result: OnceCell<SimResponse>,
}

impl Caller {
    pub(crate) fn new(sim: &Rc<Sim>) -> Self {
        let id = sim.callers.replace(sim.callers.get() + 1);
        let workload = &sim.plan.workload;
        Self {
            sim: Rc::clone(sim),
            random: sim.random(1000 + id),
            timing: workload.timings[id % workload.timings.len()],
            session_percent: workload.session_percent,
            held_percent: workload.held_percent,
            only_node: None,
            timeout: None,
            id,
            sequence: 0,
            cluster_time: (Host::OUTSIDE.wall_micros() / 1_000_000, time::now()),
            last_requests: BTreeMap::new(),
        }
    }

    pub(crate) fn pick_node(&mut self) -> usize {
        self.only_node.unwrap_or_else(|| self.random.random_range(0..self.sim.plan.hosts))
    }

    fn cluster_seconds(&self) -> u64 {
        self.cluster_time.0 + self.cluster_time.1.elapsed().as_secs()
    }

    fn new_name(&mut self, request: &SimRequest) -> RequestName {
        self.sequence += 1;
        let form = if request.is_plain() || happens(&mut self.random, self.sim.plan.workload.standard_percent) {
            NameForm::Standard
        } else if self.random.random_ratio(self.session_percent, 100) {
            NameForm::Session
        } else {
            NameForm::Operation
        };
        let errors: &[i64] = match self.timing {
            Timing::Wrong => &[-3600, -45, -20, -3, 0, 1, 2, 5, 30, 3600],
            Timing::Behind => &[-20],
            Timing::Untimed | Timing::Right => &[0],
        };
        let error_seconds = pick(&mut self.random, errors);
        let issued = self.cluster_seconds().saturating_add_signed(error_seconds);
        RequestName { form, sequence: self.sequence, issued, has_wrong_time: error_seconds != 0, is_reused: false }
    }

    /// Returns a new name, or by mistake that of the client's last request for the key.
    fn choose_name(&mut self, key: &str, request: &SimRequest) -> RequestName {
        let name = self.new_name(request);
        if let Some((last_request, last)) = self.last_requests.remove(key)
            && request.differs_from(&last_request)
            && (last.form == NameForm::Standard || !request.is_plain())
            && happens(&mut self.random, self.sim.plan.workload.reused_percent)
        {
            self.sim.count("writes with a reused idempotency-key", (last.form == NameForm::Standard).into());
            // The time is part of a UUID.
            let issued = if last.form == NameForm::Standard { last.issued } else { name.issued };
            return RequestName { issued, is_reused: true, ..last };
        }
        self.last_requests.insert(key.to_owned(), (request.clone(), name));
        name
    }

    fn add_headers(&self, mut request: SimRequest, name: RequestName) -> SimRequest {
        let RequestName { form, sequence, issued, .. } = name;
        let is_timed = self.timing != Timing::Untimed;
        if name.has_wrong_time || name.is_reused {
            request.forgetting = Forgetting::Allowed;
        }
        if !is_timed {
            request.expires_at = Some(time::now() + UNTIMED_LIFETIME);
        }
        let id = format!("client{}", self.id);
        let operation = format!("{id}-{sequence}");
        let request = match form {
            NameForm::Standard => {
                let version = if is_timed { 7 } else { 4 };
                return request.header("idempotency-key", &format_uuid(version, issued, self.id, sequence));
            }
            NameForm::Session if request.is_update() => {
                request.header("kv-operation", &id).header("kv-sequence", &sequence.to_string())
            }
            NameForm::Session if is_timed => {
                request.header("kv-operation", &operation).header("kv-session", &format!("{id}:{sequence}"))
            }
            NameForm::Session | NameForm::Operation => request.header("kv-operation", &operation),
        };
        if is_timed { request.header("kv-issued", &issued.to_string()) } else { request }
    }

    /// Only a reused `Kv-Operation` may be refused, unless a jump of a clock makes a TTL look different.
    fn check_refusal_for_reuse(&self, request: &SimRequest, name: RequestName) {
        if name.is_reused && name.form != NameForm::Standard {
            self.sim.count("writes refused for a reused key", 1);
        } else if !self.sim.plan.has_wrong_clock() || !request.line.contains("ttl=") {
            self.sim.fail(Rule::HonestErrors, format!("{request} was refused as the reuse of a kv-operation"));
        }
    }

    /// Sends a request with an idempotency key until its outcome is known or its time is up.
    pub(crate) async fn send(&mut self, key: &str, unnamed: SimRequest) -> Result<SimResponse, SendFailure> {
        let began = time::now();
        let name = self.choose_name(key, &unnamed);
        let mut request = self.add_headers(unnamed.clone(), name);
        self.sim.count("writes without a condition but with an idempotency-key", unnamed.is_plain().into());
        let attempts =
            Rc::new(Attempts { sim: Rc::clone(&self.sim), key: key.to_owned(), first_result: OnceCell::new() });
        let mut may_be_applied = self.random.random_ratio(self.held_percent, 100);
        if may_be_applied {
            let hold = Duration::from_millis(pick(&mut self.random, self.sim.plan.workload.hold_millis));
            let node = self.pick_node();
            self.sim.spawn_client(Rc::clone(&attempts).deliver_late(request.clone(), node, began + hold));
        }
        let mut pause_millis = 50;
        while began.elapsed() < REQUEST_TIMEOUT {
            match self.attempt(&attempts, &request).await {
                Ok(response) if response.is_decided() || response.is_not_applied() => {
                    if response.is_decided() && began.elapsed() < REQUEST_TIMEOUT && self.random.random_ratio(1, 8) {
                        // As if the response had been lost.
                        drop(self.attempt(&attempts, &request).await);
                    }
                    return Ok(response);
                }
                Ok(response) if response.body.contains("stale-request") && !may_be_applied => {
                    let name = RequestName { issued: self.cluster_seconds(), has_wrong_time: false, ..name };
                    request = self.add_headers(unnamed.clone(), name);
                }
                Ok(response) if response.status == 422 => {
                    self.check_refusal_for_reuse(&request, name);
                    return Ok(response);
                }
                Err(SendFailure::NotSent) => {}
                _ => may_be_applied = true,
            }
            sleep_millis(self.random.random_range(pause_millis / 2..pause_millis)).await;
            pause_millis = (2 * pause_millis).min(1000);
        }
        Err(if may_be_applied { SendFailure::NoResponse } else { SendFailure::NotSent })
    }

    /// Makes one attempt. Its connection may stay open after the client has stopped waiting.
    async fn attempt(&mut self, attempts: &Rc<Attempts>, request: &SimRequest) -> Result<SimResponse, SendFailure> {
        let node = self.pick_node();
        let (respond, result) = oneshot::channel();
        let timeout = pick(&mut self.random, &[ATTEMPT_TIMEOUT, PROXY_TIMEOUT]);
        let attempts = Rc::clone(attempts);
        let request = request.clone();
        self.sim.spawn_client(async move { drop(respond.send(attempts.deliver(&request, node, timeout).await)) });
        // A shipped client divides a short timeout among its endpoints.
        let patience = ATTEMPT_TIMEOUT / pick(&mut self.random, &[1, 3]);
        let response =
            time::until(time::now() + patience, result).await.and_then(Result::ok).ok_or(SendFailure::NoResponse)??;
        if let Some(seconds) = response.header("kv-time").and_then(|text| text.parse().ok()) {
            self.cluster_time = (seconds, time::now());
        }
        Ok(response)
    }
}

impl Attempts {
    async fn deliver_late(self: Rc<Self>, mut request: SimRequest, node: usize, at: Instant) {
        while time::now() < at && !self.sim.is_ending.get() {
            time::sleep_until(at.min(time::now() + Duration::from_millis(500))).await;
        }
        // Nobody waits for this response, and a later request of the session may have replaced the result.
        request.forgetting = Forgetting::Allowed;
        self.sim.count("attempts held by a proxy", 1);
        drop(self.deliver(&request, node, PROXY_TIMEOUT).await);
    }

    async fn deliver(&self, request: &SimRequest, node: usize, timeout: Duration) -> Result<SimResponse, SendFailure> {
        let sim = &self.sim;
        let began = time::now();
        let response = request.send_within(sim, node, timeout).await?;
        sim.trace(format_args!("  {request} at {} after {:.0?}: {response}", NODE_NAMES[node], began.elapsed()));
        sim.count("attempts answered after their client left", (began.elapsed() > ATTEMPT_TIMEOUT).into());
        if response.is_decided() {
            let first = self.first_result.get_or_init(|| response.clone());
            if !is_same_result(request, first, &response) && !sim.history.borrow().is_exempt(&self.key) {
                sim.fail(Rule::AtMostOnce, format!("{request} got {first}, and another attempt got {response}"));
            }
        }
        Ok(response)
    }
}

fn is_same_result(request: &SimRequest, first: &SimResponse, second: &SimResponse) -> bool {
    let agree_on = |name| first.header(name) == second.header(name);
    if first.status >= 300 || second.status >= 300 {
        return first.status == second.status;
    }
    // The manual allows the retry of a conditional write to lack its expiry time.
    let may_lack_expiry = !request.is_update() && first.header("kv-expires").and(second.header("kv-expires")).is_none();
    agree_on("etag")
        && agree_on("kv-version")
        && (agree_on("kv-expires") || may_lack_expiry)
        && first.body == second.body
}
