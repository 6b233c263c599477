//! Decides how a key appears to Consul's clients, and what a write does to it. Pure.
//!
//! Nothing changes a key when its session ends. It only reads differently from then on, until the next write.

use std::time::Duration;

use bytes::Bytes;

use crate::failure::Failure;
use crate::metadata::{Claim, Lock, Metadata};
use crate::session::{Behavior, SessionId};

/// An `acquire` waits out a shorter lock delay. Consul's would have ended already, because it starts earlier.
const MAX_DELAY_TO_WAIT: Duration = Duration::from_secs(1);

/// The holder of a key, given the state of its session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Holder {
    Nobody,
    Live(Claim),
    Ended { claim: Claim, delay_left: Duration },
    Foreign,
}

/// A stored key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct KeyState {
    pub(crate) value: Bytes,
    pub(crate) flags: u64,
    pub(crate) lock_index: u64,
    pub(crate) holder: Holder,
    /// Whether a native client gave it a TTL or a Content-Encoding, which any put removes.
    pub(crate) has_native_settings: bool,
}

impl KeyState {
    pub(crate) fn is_visible(&self) -> bool {
        !matches!(self.holder, Holder::Ended { claim: Claim { behavior: Behavior::Delete, .. }, .. })
    }

    pub(crate) fn session(&self) -> Option<SessionId> {
        match self.holder {
            Holder::Live(claim) => Some(claim.session),
            Holder::Foreign => Some(SessionId::UNKNOWN),
            Holder::Nobody | Holder::Ended { .. } => None,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Write {
    Put { value: Bytes, flags: u64, action: PutAction },
    Delete { cas: Option<u64> },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PutAction {
    Set { cas: Option<u64> },
    Acquire(SessionId),
    Release(SessionId),
}

impl Write {
    pub(crate) fn cas(&self) -> Option<u64> {
        match self {
            Self::Put { action: PutAction::Set { cas }, .. } | Self::Delete { cas } => *cas,
            Self::Put { .. } => None,
        }
    }

    pub(crate) fn acquirer(&self) -> Option<SessionId> {
        if let Self::Put { action: PutAction::Acquire(id), .. } = self { Some(*id) } else { None }
    }
}

/// The results of the reads before a write.
pub(crate) struct Situation<'a> {
    pub(crate) stored: Option<&'a KeyState>,
    /// The key's index, if the write has `cas`.
    pub(crate) index: Option<u64>,
    /// The claim that an `acquire` would store, if its session lives.
    pub(crate) new_claim: Option<Claim>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Decision {
    /// Responds with this result, and writes nothing.
    Respond(bool),
    /// Decides again after the rest of the lock delay.
    Wait(Duration),
    Store {
        value: Bytes,
        metadata: Metadata,
    },
    Remove,
}

pub(crate) fn decide(write: &Write, situation: &Situation<'_>) -> Result<Decision, Failure> {
    let holder = situation.stored.map_or(Holder::Nobody, |key| key.holder);
    if holder == Holder::Foreign {
        return Err(Failure::ForeignLock);
    }

    // `cas=0` asks for an absent key. A delete of an absent key succeeds with any index.
    let visible = situation.stored.filter(|key| key.is_visible());
    let is_cas_met = match (write.cas(), visible) {
        (None, _) => true,
        (Some(cas), Some(_)) => Some(cas) == situation.index,
        (Some(cas), None) => cas == 0 || matches!(write, Write::Delete { .. }),
    };
    if !is_cas_met {
        return Ok(Decision::Respond(false));
    }

    let Write::Put { value, flags, action } = write else { return Ok(decide_delete(situation.stored)) };
    let lock_index = visible.map_or(0, |key| key.lock_index);
    let store = |lock_index, lock| Decision::Store {
        value: value.clone(),
        metadata: Metadata { flags: *flags, lock_index, lock },
    };
    let is_unchanged =
        |key: &KeyState| key.value == value && key.flags == *flags && key.lock_index == 0 && !key.has_native_settings;

    Ok(match (*action, holder) {
        (PutAction::Set { .. }, _) if visible.is_some_and(is_unchanged) => Decision::Respond(true),
        // As in Consul, a plain put keeps the holder but resets the count of acquisitions.
        (PutAction::Set { .. }, _) => store(0, lock_after_put(holder)),

        (PutAction::Release(id), Holder::Live(claim)) if claim.session == id => store(lock_index, Lock::Free),
        (PutAction::Release(_), _) => Decision::Respond(false),

        (PutAction::Acquire(_), Holder::Ended { delay_left, .. }) if !delay_left.is_zero() => {
            if delay_left < MAX_DELAY_TO_WAIT { Decision::Wait(delay_left) } else { Decision::Respond(false) }
        }
        (PutAction::Acquire(id), _) => {
            let claim = situation.new_claim.ok_or_else(|| Failure::InvalidSession(id.to_string()))?;
            match holder {
                // It writes even if nothing changes, so that an earlier release that is still under way must fail.
                Holder::Live(held) if held.session == id => store(lock_index, Lock::Claimed(claim)),
                Holder::Live(_) | Holder::Foreign => Decision::Respond(false),
                Holder::Nobody | Holder::Ended { .. } => store(lock_index.saturating_add(1), Lock::Claimed(claim)),
            }
        }
    })
}

/// During a lock delay the ended session's claim must stay, because other proxies learn of the delay only from it.
fn lock_after_put(holder: Holder) -> Lock {
    match holder {
        Holder::Live(claim) => Lock::Claimed(claim),
        Holder::Ended { claim, delay_left } if !delay_left.is_zero() => {
            Lock::Claimed(Claim { behavior: Behavior::Release, ..claim })
        }
        Holder::Nobody | Holder::Ended { .. } | Holder::Foreign => Lock::Free,
    }
}

/// For the same reason, a delete during a lock delay only hides the key.
fn decide_delete(stored: Option<&KeyState>) -> Decision {
    let Some(key) = stored else { return Decision::Respond(true) };
    match key.holder {
        Holder::Ended { delay_left, .. } if !delay_left.is_zero() && !key.is_visible() => Decision::Respond(true),
        Holder::Ended { claim, delay_left } if !delay_left.is_zero() => {
            let lock = Lock::Claimed(Claim { behavior: Behavior::Delete, ..claim });
            Decision::Store { value: Bytes::new(), metadata: Metadata { lock, ..Metadata::default() } }
        }
        _ => Decision::Remove,
    }
}
