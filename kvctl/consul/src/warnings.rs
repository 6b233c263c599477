//! Logs why requests fail, because many clients do not show the response that says so.
//!
//! The log gets no key, query or token, and its size does not grow with the number of requests.

use std::collections::{BTreeSet, HashMap};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::failure::{Denial, Failure, Outage};
use crate::limits::MAX_LOGGED_ROUTES;
use crate::metadata::SessionPrefix;

/// A warning is logged again only if its cause has been absent for this long.
const QUIET_TIME: Duration = Duration::from_secs(60);

pub(crate) type Log = Box<dyn Fn(&str) + Send + Sync>;

pub(crate) struct Warnings {
    log: Log,
    sessions: SessionPrefix,
    /// The messages are a fixed set.
    last_seen: Mutex<HashMap<String, Instant>>,
    logged_routes: Mutex<BTreeSet<String>>,
}

impl Warnings {
    pub(crate) fn new(log: Log, sessions: SessionPrefix) -> Self {
        Self { log, sessions, last_seen: Mutex::default(), logged_routes: Mutex::default() }
    }

    pub(crate) fn warn(&self, message: &str, now: Instant) {
        let last_seen = self.last_seen.lock().insert(message.to_owned(), now);
        if last_seen.is_none_or(|last_seen| last_seen + QUIET_TIME <= now) {
            (self.log)(message);
        }
    }

    pub(crate) fn report(&self, route: &str, failure: &Failure, now: Instant) {
        let message = match failure {
            Failure::Invalid(_) | Failure::TooLarge(_) | Failure::InvalidSession(_) => return,
            Failure::Unsupported(reason) => return self.report_unsupported(route, reason),
            Failure::Denied(Denial::Token, _) => {
                "a client's token is missing, unknown, expired or revoked; give it one of `kvctl token list`"
            }
            Failure::Denied(Denial::Key, _) => {
                "a client's token is denied a key; compare its keys with the grants in `kvctl token list`"
            }
            Failure::Denied(Denial::Sessions, _) => &format!(
                "a client's token does not cover --sessions; allow it write:{}, or move the sessions under its prefix",
                self.sessions.as_str()
            ),
            Failure::Outage(Outage::Untrusted, _) => {
                "the nodes' certificates are not trusted; give the proxy the cluster's current CA"
            }
            Failure::Outage(Outage::Unreachable, _) => {
                "no node responds; check the endpoints, the network and `kvctl cluster status`"
            }
            Failure::Outage(Outage::NoQuorum, _) => "the cluster has no quorum; run `kvctl cluster status`",
            Failure::RateLimited(_) => "a client's token has used up its rate; raise it with `kvctl token update`",
            Failure::Busy(_) => "blocking queries are refused, because there are too many watches",
            Failure::ForeignLock => &failure.to_string(),
            Failure::Unavailable(_) => {
                "requests fail or time out; run `kvctl cluster status`, and read their responses"
            }
        };
        self.warn(message, now);
    }

    fn report_unsupported(&self, route: &str, reason: &str) {
        let mut logged = self.logged_routes.lock();
        if logged.len() < MAX_LOGGED_ROUTES && logged.insert(route.to_owned()) {
            (self.log)(&if reason.ends_with(route) { reason.to_owned() } else { format!("{route}: {reason}") });
        }
    }
}
