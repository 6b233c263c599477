//! A proxy between kvctl and the emulator that records all calls and drops, delays, rewrites or rejects some.
//!
//! It listens on loopback, with one thread per connection. `call` classifies requests, `rule` picks a fault, and this
//! module injects it.

mod call;
mod message;
mod rule;

use std::collections::HashMap;
use std::io::BufReader;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use kvnode_runtime::clock;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

pub(crate) use call::RecordedCall;
use message::{ProxyRequest, ProxyResponse};
use rule::FaultRuleSet;
pub(crate) use rule::{FaultEffect, FaultRule, Trigger};

use crate::client::EmulatorClient;

/// A running proxy, which stops when dropped.
pub(crate) struct FaultProxy {
    shared: Arc<ProxyShared>,
}

struct ProxyShared {
    address: SocketAddr,
    upstream: SocketAddr,
    stopping: AtomicBool,
    state: Mutex<ProxyState>,
}

struct ProxyState {
    rules: FaultRuleSet,
    calls: Vec<RecordedCall>,
    /// The current run's number, which separates its calls from those of an earlier run that are still in flight.
    run: u64,
    began: Instant,
    /// Cached responses for `FaultEffect::Stale`, keyed by request, with the time when each was fetched.
    cached_responses: HashMap<Vec<u8>, (Instant, ProxyResponse)>,
    victim: Option<Pid>,
}

impl ProxyState {
    fn new(rules: FaultRuleSet, run: u64) -> Self {
        let began = clock::monotonic_now();
        Self { rules, calls: Vec::new(), run, began, cached_responses: HashMap::new(), victim: None }
    }

    fn now(&self) -> u64 {
        u64::try_from(clock::monotonic_now().duration_since(self.began).as_micros()).unwrap_or(u64::MAX)
    }
}

/// The connection is to be closed without a response.
struct ConnectionDropped;

impl FaultProxy {
    /// Starts a proxy for an emulator, with no faults.
    pub(crate) fn start(upstream: EmulatorClient) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("loopback has ports");
        let address = listener.local_addr().expect("it is bound");
        let state = Mutex::new(ProxyState::new(FaultRuleSet::new(Vec::new(), 0), 0));
        let shared =
            Arc::new(ProxyShared { address, upstream: upstream.address, stopping: AtomicBool::new(false), state });
        let accepting = Arc::clone(&shared);
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                if accepting.stopping.load(Ordering::Acquire) {
                    return;
                }
                let shared = Arc::clone(&accepting);
                // The client handles broken connections.
                std::thread::spawn(move || drop(shared.serve(stream)));
            }
        });
        Self { shared }
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.shared.address)
    }

    /// Clears the call log and installs new fault rules.
    pub(crate) fn reset(&self, rules: Vec<FaultRule>, seed: u64) {
        let mut state = self.shared.state();
        *state = ProxyState::new(FaultRuleSet::new(rules, seed), state.run + 1);
    }

    /// Sets the process that `KillBefore` and `KillAfter` kill.
    pub(crate) fn set_victim(&self, process: u32) {
        self.shared.state().victim = i32::try_from(process).ok().map(Pid::from_raw);
    }

    /// Returns the calls since the last `reset`.
    pub(crate) fn calls(&self) -> Vec<RecordedCall> {
        self.shared.state().calls.clone()
    }

    /// Returns the mutating calls.
    pub(crate) fn changes(&self) -> Vec<RecordedCall> {
        self.calls().into_iter().filter(|call| call.mutating).collect()
    }

    /// Returns the actions of [`Self::changes`].
    pub(crate) fn changing_actions(&self) -> Vec<String> {
        self.changes().into_iter().map(|call| call.action).collect()
    }

    /// Returns how often each rule fired, in rule order.
    pub(crate) fn hits(&self) -> Vec<usize> {
        self.shared.state().rules.hits()
    }
}

impl Drop for FaultProxy {
    fn drop(&mut self) {
        self.shared.stopping.store(true, Ordering::Release);
        // Wake the accept thread, so that it sees the flag.
        drop(TcpStream::connect(self.shared.address));
    }
}

impl ProxyShared {
    fn state(&self) -> MutexGuard<'_, ProxyState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn serve(&self, stream: TcpStream) -> std::io::Result<()> {
        stream.set_nodelay(true)?;
        let mut writer = stream.try_clone()?;
        let mut reader = BufReader::new(stream);
        while let Some(request) = ProxyRequest::read(&mut reader)? {
            let (index, run, effect) = self.record_request(&request);
            let result = self.respond(&request, effect);
            self.record_response(index, run, result.as_ref().ok());
            match result {
                Ok(response) => response.write(&mut writer, request.method == "HEAD")?,
                Err(ConnectionDropped) => break,
            }
        }
        Ok(())
    }

    fn record_request(&self, request: &ProxyRequest) -> (usize, u64, Option<FaultEffect>) {
        let action = call::action(request);
        let mut state = self.state();
        let index = state.calls.len();
        let call = RecordedCall {
            index,
            mutating: call::is_mutating(request, &action),
            installs_jobs: call::installs_jobs(request, &action),
            is_of_summary: request.target.contains("state.json.summary"),
            action,
            access_key: call::access_key(request),
            region: call::region(request),
            form: call::form_body(request),
            began: state.now(),
            ended: None,
            status: None,
        };
        let effect = state.rules.decide(&call);
        state.calls.push(call);
        (index, state.run, effect)
    }

    fn record_response(&self, index: usize, run: u64, response: Option<&ProxyResponse>) {
        let mut state = self.state();
        let now = state.now();
        if state.run == run
            && let Some(call) = state.calls.get_mut(index)
        {
            call.ended = Some(now);
            call.status = response.map(|response| response.status);
        }
    }

    fn respond(&self, request: &ProxyRequest, effect: Option<FaultEffect>) -> Result<ProxyResponse, ConnectionDropped> {
        let forward = || request.forward(self.upstream).map_err(|_| ConnectionDropped);
        match effect {
            None => forward(),
            Some(FaultEffect::Refuse { status, code, message }) => {
                Ok(call::error_response(request, status, code, message))
            }
            Some(FaultEffect::RefuseAfter { status, code, message }) => {
                forward()?;
                Ok(call::error_response(request, status, code, message))
            }
            Some(FaultEffect::DropBefore) => Err(ConnectionDropped),
            Some(FaultEffect::DropAfter) => forward().and(Err(ConnectionDropped)),
            Some(FaultEffect::AnswerLate(delay)) => {
                let response = forward()?;
                clock::pause_thread(delay);
                Ok(response)
            }
            Some(FaultEffect::Html) => Ok(call::html_error()),
            Some(FaultEffect::HtmlAfter) => forward().map(|_| call::html_error()),
            Some(FaultEffect::Rewrite(rewrite)) => {
                let mut response = forward()?;
                response.body = rewrite(&String::from_utf8_lossy(&response.body)).into_bytes();
                Ok(response)
            }
            Some(FaultEffect::Stale(time)) => self.stale(request, time),
            Some(FaultEffect::Meanwhile(act)) => {
                act(EmulatorClient::at(self.upstream));
                forward()
            }
            Some(FaultEffect::KillBefore) => Err(self.kill()),
            Some(FaultEffect::KillAfter) => forward().and_then(|_| Err(self.kill())),
        }
    }

    fn stale(&self, request: &ProxyRequest, time: Duration) -> Result<ProxyResponse, ConnectionDropped> {
        let name = format!("{} {} {}\n", call::service(request), call::action(request), request.target);
        let key = [name.as_bytes(), &request.body].concat();
        let now = clock::monotonic_now();
        if let Some((fresh, response)) = self.state().cached_responses.get(&key)
            && now.duration_since(*fresh) < time
        {
            return Ok(response.clone());
        }
        let response = request.forward(self.upstream).map_err(|_| ConnectionDropped)?;
        self.state().cached_responses.insert(key, (now, response.clone()));
        Ok(response)
    }

    fn kill(&self) -> ConnectionDropped {
        if let Some(victim) = self.state().victim.take() {
            // The process may have exited already.
            let _ended_already = kill(victim, Signal::SIGKILL);
        }
        ConnectionDropped
    }
}

#[cfg(test)]
mod tests;
