//! Decides how a key appears to Consul's clients, and what a write does to it. Pure.
//!
//! Nothing changes a key when its session ends. It only reads differently from then on, until the next write.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use crate::failure::Failure;
use crate::metadata::{Claim, Lock, Metadata};
use crate::session::{Behavior, SessionId};

/// An `acquire` waits out a shorter lock delay. Consul's would have ended already, because it starts earlier.
const MAX_DELAY_TO_WAIT: Duration = Duration::from_secs(1);

/// The holder of a key, given the state of its session.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Holder {
    #[default]
    Nobody,
    Live(Claim),
    Ended {
        claim: Claim,
        delay_left: Duration,
    },
    Foreign,
}

impl Holder {
    /// Whether any session could acquire the key now.
    pub(crate) fn is_free(self) -> bool {
        matches!(self, Self::Nobody | Self::Ended { delay_left: Duration::ZERO, .. })
    }

    pub(crate) fn claim(self) -> Option<Claim> {
        match self {
            Self::Live(claim) | Self::Ended { claim, .. } => Some(claim),
            Self::Nobody | Self::Foreign => None,
        }
    }
}

/// A stored key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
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

    pub(crate) fn metadata(&self) -> Metadata {
        let lock = self.holder.claim().map_or(Lock::Free, Lock::Claimed);
        Metadata { flags: self.flags, lock_index: self.lock_index, lock }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Write {
    Put {
        value: Bytes,
        flags: u64,
        action: PutAction,
    },
    Delete {
        cas: Option<u64>,
    },
    /// Removes the key if an ended session hides it and its lock delay is over.
    Sweep,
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
            Self::Put { .. } | Self::Sweep => None,
        }
    }

    pub(crate) fn acquirer(&self) -> Option<SessionId> {
        if let Self::Put { action: PutAction::Acquire(id), .. } = self { Some(*id) } else { None }
    }
}

/// The results of the reads before a write.
#[derive(Debug, Clone)]
pub(crate) struct Situation {
    pub(crate) stored: Option<KeyState>,
    /// The holder according to the key's claim record, if the write consults it.
    pub(crate) recorded: Holder,
    /// The key's index, if the write has `cas`.
    pub(crate) index: Option<u64>,
    /// The claims that an `acquire` would store, for those sessions that live.
    pub(crate) new_claims: BTreeMap<SessionId, Claim>,
}

impl Situation {
    pub(crate) fn visible(&self) -> Option<&KeyState> {
        self.stored.as_ref().filter(|key| key.is_visible())
    }

    pub(crate) fn holder_in_key(&self) -> Holder {
        self.stored.as_ref().map_or(Holder::Nobody, |key| key.holder)
    }

    /// A live claim in the key itself comes first, because a proxy of 0.8.0 writes no record.
    pub(crate) fn holder(&self) -> Holder {
        match (self.holder_in_key(), self.recorded) {
            (own @ (Holder::Live(_) | Holder::Foreign), _) => own,
            (own, recorded) if recorded.is_free() => own,
            (_, recorded) => recorded,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Decision {
    /// Responds with this result, and leaves the key as it is.
    Respond(bool),
    /// Decides again after the rest of the lock delay.
    Wait(Duration),
    Store(KeyState),
    Remove,
}

pub(crate) fn decide(write: &Write, situation: &Situation) -> Result<Decision, Failure> {
    let holder = situation.holder();
    let visible = situation.visible();

    // `cas=0` asks for an absent key. A delete of an absent key succeeds with any index.
    let is_cas_met = match (write.cas(), visible) {
        (None, _) => true,
        (Some(cas), Some(_)) => Some(cas) == situation.index,
        (Some(cas), None) => cas == 0 || matches!(write, Write::Delete { .. }),
    };
    let is_swept = situation.stored.is_some() && visible.is_none() && situation.holder_in_key().is_free();

    match write {
        Write::Sweep => Ok(if is_swept { Decision::Remove } else { Decision::Respond(true) }),
        _ if holder == Holder::Foreign => Err(Failure::ForeignLock),
        _ if !is_cas_met => Ok(Decision::Respond(false)),
        Write::Delete { .. } => Ok(decide_delete(situation)),
        Write::Put { value, flags, action } => decide_put(value, *flags, *action, situation),
    }
}

fn decide_put(value: &Bytes, flags: u64, action: PutAction, situation: &Situation) -> Result<Decision, Failure> {
    let holder = situation.holder();
    let visible = situation.visible();
    let lock_index = visible.map_or(0, |key| key.lock_index);
    let store = |lock_index, holder| {
        Decision::Store(KeyState { value: value.clone(), flags, lock_index, holder, has_native_settings: false })
    };
    let is_unchanged =
        |key: &KeyState| key.value == value && key.flags == flags && key.lock_index == 0 && !key.has_native_settings;

    Ok(match (action, holder) {
        (PutAction::Set { .. }, _) if visible.is_some_and(is_unchanged) => Decision::Respond(true),
        // As in Consul, a plain put keeps the holder but resets the count of acquisitions.
        (PutAction::Set { .. }, _) => store(0, holder_after_put(holder)),

        (PutAction::Release(id), Holder::Live(claim)) if claim.session == id => store(lock_index, Holder::Nobody),
        (PutAction::Release(_), _) => Decision::Respond(false),

        (PutAction::Acquire(_), Holder::Ended { delay_left, .. }) if !delay_left.is_zero() => {
            if delay_left < MAX_DELAY_TO_WAIT { Decision::Wait(delay_left) } else { Decision::Respond(false) }
        }
        (PutAction::Acquire(id), _) => {
            let claim = *situation.new_claims.get(&id).ok_or_else(|| Failure::InvalidSession(id.to_string()))?;
            match holder {
                // It writes even if nothing changes, so that an earlier release that is still under way must fail.
                Holder::Live(held) if held.session == id => store(lock_index, Holder::Live(claim)),
                Holder::Live(_) | Holder::Foreign => Decision::Respond(false),
                Holder::Nobody | Holder::Ended { .. } => store(lock_index.saturating_add(1), Holder::Live(claim)),
            }
        }
    })
}

/// During a lock delay the ended session's claim must stay, because other proxies learn of the delay only from it.
fn holder_after_put(holder: Holder) -> Holder {
    match holder {
        Holder::Live(_) => holder,
        Holder::Ended { claim, delay_left } if !delay_left.is_zero() => {
            Holder::Ended { claim: Claim { behavior: Behavior::Release, ..claim }, delay_left }
        }
        Holder::Nobody | Holder::Ended { .. } | Holder::Foreign => Holder::Nobody,
    }
}

/// For the same reason, a delete during a lock delay only hides the key.
fn decide_delete(situation: &Situation) -> Decision {
    let Some(key) = &situation.stored else { return Decision::Respond(true) };
    match situation.holder() {
        Holder::Ended { delay_left, .. } if !delay_left.is_zero() && !key.is_visible() => Decision::Respond(true),
        Holder::Ended { claim, delay_left } if !delay_left.is_zero() => {
            let holder = Holder::Ended { claim: Claim { behavior: Behavior::Delete, ..claim }, delay_left };
            Decision::Store(KeyState { holder, ..KeyState::default() })
        }
        _ => Decision::Remove,
    }
}
