//! File descriptors: how many this process may open, and how many of them clients may take.
//!
//! If clients used them all, the store could not open its next file and the node would stop. So some are reserved for
//! peers and the store, and the remainder limits client connections.

use nix::sys::resource::{Resource, getrlimit, setrlimit};

/// Reserved for the store's files, the listeners, and 1024 peer connections in each direction. Clients must not take
/// these, because the node exits if its store runs out of descriptors.
const RESERVED: u64 = 2048 + 256;

/// The effective descriptor limits of this process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DescriptorLimits {
    /// Maximum number of open file descriptors.
    pub limit: u64,
    /// Maximum number of client connections.
    pub clients: usize,
}

/// Raises the soft limit to fit `clients` connections, as far as the hard limit allows, and returns the resulting
/// limits.
#[must_use]
pub(crate) fn raise_limit(clients: usize) -> DescriptorLimits {
    let needed = RESERVED.saturating_add(clients as u64);
    let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE) else {
        // A limit that cannot be read is assumed to be high enough.
        return DescriptorLimits { limit: needed, clients };
    };
    let raised = needed.min(hard);
    let is_raised = raised > soft && setrlimit(Resource::RLIMIT_NOFILE, raised, hard).is_ok();
    let limit = if is_raised { raised } else { soft };
    DescriptorLimits { limit, clients: client_share(clients, limit) }
}

/// Returns the number of client connections allowed. Half of a small limit is reserved for peers and the store.
fn client_share(desired: usize, limit: u64) -> usize {
    let free = limit - RESERVED.min(limit / 2);
    desired.min(usize::try_from(free).unwrap_or(usize::MAX)).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_limit_leaves_reserved_descriptors() {
        let shares = [0, 64, 1024, 4096, 6400, 1 << 20].map(|limit| client_share(4096, limit));
        assert_eq!(shares, [1, 32, 512, 2048, 4096, 4096]);
        assert_eq!(client_share(10, 1024), 10);
    }
}
