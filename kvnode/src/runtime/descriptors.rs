//! File descriptors: how many this process may open, and how many of them clients may take.
//!
//! Clients that take them all would leave none for peers and store, and a store that cannot open its next file ends the
//! node. So a part is set aside first, and the bound on client connections follows from the rest.

use nix::sys::resource::{Resource, getrlimit, setrlimit};

/// Set aside for the store's files, the ports, and 1024 connections from peers and as many to them.
const RESERVED: u64 = 2048 + 256;

/// What this process may open.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Descriptors {
    /// File descriptors at once.
    pub limit: u64,
    /// Client connections at once.
    pub clients: usize,
}

/// Raises the limit of this process as far as `clients` connections need it and the system allows, and shares it out.
#[must_use]
pub fn provide(clients: usize) -> Descriptors {
    let needed = RESERVED.saturating_add(clients as u64);
    let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE) else {
        return Descriptors { limit: needed, clients };
    };
    let raised = needed.min(hard);
    // A system that refuses leaves the limit as it was.
    let limit = if raised > soft && setrlimit(Resource::RLIMIT_NOFILE, raised, hard).is_ok() { raised } else { soft };
    Descriptors { limit, clients: share(clients, limit) }
}

/// Of a small limit at least half stays with peers and store.
fn share(desired: usize, limit: u64) -> usize {
    let free = limit - RESERVED.min(limit / 2);
    desired.min(usize::try_from(free).unwrap_or(usize::MAX)).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_get_what_peers_and_store_leave() {
        let shares = [0, 64, 1024, 4096, 6400, 1 << 20].map(|limit| share(4096, limit));
        assert_eq!(shares, [1, 32, 512, 2048, 4096, 4096]);
        assert_eq!(share(10, 1024), 10);
    }
}
