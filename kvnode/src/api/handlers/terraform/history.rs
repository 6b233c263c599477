//! Keeps the earlier versions of a Terraform state, each under a key of its own.
//!
//! A run is one Terraform command, usually from lock to unlock. Before a run first replaces a state, and before a delete, the
//! old state is saved under the next free number. So a state is durable in the history before it is gone.
//!
//! Terraform loses track of resources if it cannot write its state, so saving tolerates failures: it skips a number
//! whose key cannot be written, and works without a listing of the versions. The state's header also records the newest
//! number, but that can be missing or outdated after a delete, a restore, or a write through release 0.4.0.

use bytes::Bytes;
use kvnode_api::terraform::{Header, MAX_VALUE_BYTES, VERSION_MARKER, split_version_key, version_key};
use protocol::key::Key;
use protocol::quorum::Consistency;
use protocol::stamp::Stamp;

use super::stored::StoredState;
use super::values::{default_deadline, load, quorum_options, working_memory, write_if};
use crate::admission::AdmissionTicket;
use crate::api::handlers::state::Api;
use crate::api::problem::{ApiError, DEADLINE};
use crate::node::operation::{CasCondition, ListQuery};
use crate::node::service::NodeService;
use crate::runtime::clock;

/// Number of Terraform state versions kept besides the current one. The limit bounds their disk space.
const KEPT_VERSIONS: usize = 20;
/// Keys in a page of the listing. A restore can bring pruned versions back, so there may be more than are kept.
const PAGE_KEYS: usize = 100;
/// The maximum number of pages read when listing versions. The limit bounds the work of a write.
const MAX_PAGES: usize = 16;
/// Failures after which no further number is tried. With half of the partitions down, 1 in 65 000 saves gets that far.
const MAX_FAILED_NUMBERS: usize = 16;
/// Numbers that are tried in all. Without a listing, those that a restored state does not know are found taken.
const MAX_NUMBERS: u64 = 64;

/// The saved versions of one Terraform state.
pub(super) struct StateHistory<'a> {
    state_key: &'a Key,
    /// The numbers of the versions in ascending order; empty if no quorum could list them.
    listed: Vec<u64>,
    /// The highest number that is known to be in use.
    newest: u64,
}

impl<'a> StateHistory<'a> {
    /// Lists the saved versions and finds the newest number, which is 0 if there are none. If no quorum can list them,
    /// the number comes from the header, or else from single replicas. Returns `None` if the state's name is so long
    /// that its key has no room for a version number.
    pub(super) async fn open<S: NodeService>(api: &Api<S>, state_key: &'a Key, header: &Header) -> Option<Self> {
        if Key::parse(version_key(state_key.as_bytes(), 1)).is_err() {
            tracing::warn!("the name of a Terraform state is too long to keep its history; use at most 995 bytes");
            return None;
        }
        let newest_in_header = header.runs.newest_version;
        let listed = list_versions(api, state_key, Consistency::Quorum).await;
        let newest_of = |numbers: &[u64]| numbers.last().copied().unwrap_or(0);
        let newest = match (&listed, newest_in_header) {
            (Some(listed), _) => newest_of(listed).max(newest_in_header.unwrap_or(0)),
            (None, Some(newest_in_header)) => newest_in_header,
            (None, None) => match list_versions(api, state_key, Consistency::One).await {
                Some(unconfirmed) => newest_of(&unconfirmed),
                // No number is known at all. The time in seconds is above every earlier number, so the next version
                // still sorts as the newest and is pruned last.
                None => clock::wall_micros() / 1_000_000,
            },
        };
        Some(Self { state_key, listed: listed.unwrap_or_default(), newest })
    }

    /// Saves the state that has this stamp as the newest version, unless an earlier attempt did. Returns its number, or
    /// none if another request has changed the state, and the change must start again.
    pub(super) async fn save<S: NodeService>(
        &mut self,
        api: &Api<S>,
        stamp: Stamp,
        state: StoredState,
        ticket: &mut AdmissionTicket,
    ) -> Result<Option<u64>, ApiError> {
        // A saved version keeps who wrote it and when, but not the lock or the rest of the header.
        let version = StoredState { header: Header { written: state.header.written, ..Header::default() }, ..state };
        let has_versions = self.newest > 0;
        if has_versions && has_content(api, &self.key_of(self.newest)?, &version).await {
            return Ok(Some(self.newest));
        }

        let mut failures = Vec::new();
        for number in self.newest + 1..=self.newest + MAX_NUMBERS {
            // A request that stalled with an outdated state must not save it after the versions that followed it.
            let current_stamp = load(api, self.state_key).await?.map(|(current, _)| current);
            if current_stamp != Some(stamp) {
                return Ok(None);
            }

            let key = self.key_of(number)?;
            api.shared.reserve(ticket, working_memory(api), default_deadline()).await?;
            // The size limit is the absolute one, because the configured one may have been lowered since the state was
            // written.
            match write_if(api, &key, CasCondition::Absent, Some(version.clone()), MAX_VALUE_BYTES, ticket).await {
                // If the number is taken, an earlier attempt may have saved this same state under it.
                Ok(is_written) if is_written || has_content(api, &key, &version).await => {
                    self.listed.push(number);
                    return Ok(Some(number));
                }
                // Another version has this number, so the next one is tried.
                Ok(_) => {}
                Err(failed) => failures.push(failed),
            }

            if failures.len() == MAX_FAILED_NUMBERS {
                break;
            }
        }

        Err(failures.pop().unwrap_or_else(no_free_number))
    }

    /// Deletes all but the newest [`KEPT_VERSIONS`]. It stops silently at a failure: the next run deletes the rest.
    pub(super) async fn prune<S: NodeService>(self, api: &Api<S>) {
        let options = quorum_options();
        let surplus = self.listed.len().saturating_sub(KEPT_VERSIONS);
        let oldest_versions = &self.listed[..surplus];
        for number in oldest_versions {
            let Ok(key) = self.key_of(*number) else { return };
            if api.node.delete(key, options).await.is_err() {
                return;
            }
        }
    }

    fn key_of(&self, number: u64) -> Result<Key, ApiError> {
        Key::parse(version_key(self.state_key.as_bytes(), number)).map_err(|_| no_free_number())
    }
}

fn no_free_number() -> ApiError {
    ApiError::new(DEADLINE, "no number is free for the next saved version of the state")
        .with_hint("delete old keys that begin with terraform/NAME#version-")
}

/// Whether a saved version is known to hold this state.
async fn has_content<S: NodeService>(api: &Api<S>, key: &Key, state: &StoredState) -> bool {
    let Ok(Some((_, value))) = load(api, key).await else { return false };
    StoredState::parse(&value).is_ok_and(|saved| saved.compressed == state.compressed)
}

/// Returns the numbers of a state's versions in ascending order; none if the listing fails or is too long.
async fn list_versions<S: NodeService>(api: &Api<S>, state_key: &Key, consistency: Consistency) -> Option<Vec<u64>> {
    let state = state_key.as_bytes();
    let mut start = Bytes::from(version_key(state, 1));
    // `:` sorts just after the digits, so it ends the range.
    let end = Bytes::from([state, VERSION_MARKER.as_bytes(), b":"].concat());
    let mut numbers = Vec::new();
    for _ in 0..MAX_PAGES {
        let deadline = default_deadline();
        let query = ListQuery {
            start,
            end: end.clone(),
            limit: PAGE_KEYS,
            with_values: false,
            may_count: false,
            consistency,
            deadline,
        };
        let page = api.node.list(query).await.ok()?;
        // The range can also hold the keys of another state, whose name begins like a version key of this one.
        let versions = page.items.iter().filter_map(|(key, _)| split_version_key(key.as_bytes()));
        numbers.extend(versions.filter(|(owner, _)| *owner == state).map(|(_, number)| number));
        match page.next {
            Some(next) => start = next,
            None => return Some(numbers),
        }
    }
    None
}
