//! Duplicate id detection: decides whether a process may serve under its data directory's node id.
//!
//! Every start appends a random writer number to the store, so the store records which processes wrote it and the last
//! batch of each. Peers remember the last process that served under each id, and its latest batch. When a peer reports
//! another process, this one checks that its store contains all of that process's batches. If not, the store is a stale
//! or diverged copy that lacks acknowledged writes, and it must not vote under the id. If two processes run at once,
//! the later one stops.
//!
//! This module is only the pure decision. `registry` holds the peers' side, and `node::replica::claim` acts on the
//! result. A conflict is detected only once a peer that knows the other process is reachable.

use std::net::SocketAddr;

/// The identity that a process reports to its peers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProcessIdentity {
    /// Random number, chosen at startup, that identifies the process.
    pub writer: u64,
    /// The number of process starts on the data directory, including this one.
    pub start: u64,
    /// The store's last durable batch at the time of the report.
    pub batch: u64,
    /// Start time in wall-clock microseconds, for display and tie-breaking.
    pub began_micros: u64,
    /// Peer protocol address.
    pub address: SocketAddr,
}

/// A process's liveness as seen by one peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProcessLiveness {
    /// The process is not connected to the observing peer.
    Gone,
    /// Connected, but silent since the inquiring process appeared. It may have died without closing its connection.
    Connected,
    /// The process has shown that it lives since the inquiring process appeared.
    Alive,
}

/// A peer's report of another process that uses this node's id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OtherProcess {
    pub process: ProcessIdentity,
    pub sign: ProcessLiveness,
    /// Whether the process ever served, and so may have acknowledged writes.
    pub served: bool,
}

/// An earlier process that used this data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PastProcess {
    pub writer: u64,
    /// The store's last batch when the next process opened it.
    pub last_batch: u64,
}

/// The history of the processes that wrote a store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreLineage {
    /// Earlier processes, oldest first, at most [`StoreLineage::MAX_PAST`].
    pub past: Vec<PastProcess>,
    /// The current process.
    pub own: ProcessIdentity,
}

/// The result of comparing this process with another that has the same id, in order of severity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum IdClaimVerdict {
    /// The two processes do not conflict over the node id.
    Clear,
    /// The id conflict is undecided and must be checked again before serving.
    Doubt,
    /// The other process is alive, and this one must stop.
    Taken,
    /// The other process acknowledged writes that this store lacks.
    Behind,
}

impl StoreLineage {
    /// Maximum length of the history. A node that restarts every 5 s fills it in about 5 hours. Older processes that
    /// peers still remember are not treated as conflicts.
    pub const MAX_PAST: usize = 4096;

    /// Evaluates one peer's report of another process. `serving` means that this process already serves, and `patient`
    /// that it can still wait to see whether the other is alive.
    #[must_use]
    pub fn judge(&self, other: &OtherProcess, serving: bool, patient: bool) -> IdClaimVerdict {
        let rival = &other.process;
        if rival.writer == self.own.writer {
            return IdClaimVerdict::Clear;
        }

        // An ancestor is an earlier process that wrote this store.
        let ancestor = self.past.iter().find(|past| past.writer == rival.writer);
        let rival_started_first = (rival.began_micros, rival.writer) < (self.own.began_micros, self.own.writer);
        let liveness = other.sign;
        match liveness {
            // A live ancestor means that this store is a copy, so the ancestor has priority.
            ProcessLiveness::Alive if ancestor.is_some() => IdClaimVerdict::Taken,
            // Otherwise a process that has served keeps the id. If neither has, the earlier one gets it.
            ProcessLiveness::Alive if other.served => IdClaimVerdict::Taken,
            ProcessLiveness::Alive if serving => IdClaimVerdict::Clear,
            ProcessLiveness::Alive if rival_started_first => IdClaimVerdict::Taken,
            // The other process started later, and will stop once it learns of this one.
            ProcessLiveness::Alive => IdClaimVerdict::Doubt,
            // The other process is connected but silent, so it may have died without closing its connection.
            ProcessLiveness::Connected if serving => IdClaimVerdict::Clear,
            ProcessLiveness::Connected if patient => IdClaimVerdict::Doubt,
            ProcessLiveness::Connected | ProcessLiveness::Gone => {
                self.check_contains_writes_of(rival, ancestor, other.served)
            }
        }
    }

    /// Returns `Behind` if `rival` has served and this store lacks some of its batches, and otherwise `Clear`.
    /// `ancestor` is the store's record of `rival`, if it lists that process among its earlier writers.
    fn check_contains_writes_of(
        &self,
        rival: &ProcessIdentity,
        ancestor: Option<&PastProcess>,
        has_rival_served: bool,
    ) -> IdClaimVerdict {
        let has_all_batches = match ancestor {
            Some(ancestor) => ancestor.last_batch >= rival.batch,
            None => {
                // `start` counts the starts on the data directory. The store remembers only the latest processes, and
                // is assumed to contain the batches of older ones.
                let oldest_remembered_start = self.own.start.saturating_sub(self.past.len() as u64);
                rival.start < oldest_remembered_start
            }
        };
        if has_rival_served && !has_all_batches { IdClaimVerdict::Behind } else { IdClaimVerdict::Clear }
    }
}

#[cfg(test)]
#[path = "duplicate_id_tests.rs"]
mod tests;
