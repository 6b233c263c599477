//! Decides whether a peer belongs to this cluster. A certificate is not enough, because clusters may share a CA.
//!
//! Both ends of a connection prove their gossip keys over secrets that are exported from its TLS session (RFC 8446,
//! section 7.5), so a proof is useless on any other connection and in the other direction. One common key is enough.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use protocol::id::NodeId;

use super::wire::HelloRefusal;
use crate::gossip::keyring::{KeyProof, Keyring, NONCE_BYTES};

/// The TLS exporter label of a [`ChannelBinding`].
pub(super) const EXPORTER_LABEL: &[u8] = b"EXPORTER-kvnode-peer-v1";
/// Maximum number of remembered peers without a common key.
const MAX_MISMATCHES: usize = 64;
/// How long such a peer is reported after its last attempt to connect.
const MISMATCH_MEMORY: Duration = Duration::from_secs(60);

/// Secret bytes that only the two ends of one TLS connection know: a nonce for each [`HandshakeSide`].
pub(super) type ChannelBinding = [u8; 2 * NONCE_BYTES];

/// The end of a connection that makes a proof.
#[derive(Debug, Clone, Copy)]
pub(super) enum HandshakeSide {
    Dialer,
    Acceptor,
}

impl HandshakeSide {
    pub(super) fn nonce(self, binding: &ChannelBinding) -> [u8; NONCE_BYTES] {
        std::array::from_fn(|index| binding[self as usize * NONCE_BYTES + index])
    }
}

/// This node's keys, and the peers that lack them.
pub(crate) struct PeerTrust {
    keyring: ArcSwap<Keyring>,
    /// When each peer was last refused for lack of a common key.
    mismatches: Mutex<BTreeMap<NodeId, Instant>>,
}

impl fmt::Debug for PeerTrust {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PeerTrust").field("keyring", &self.keyring).finish_non_exhaustive()
    }
}

impl PeerTrust {
    pub(crate) fn new(keyring: Keyring) -> Self {
        Self { keyring: ArcSwap::from_pointee(keyring), mismatches: Mutex::default() }
    }

    pub(crate) fn keyring(&self) -> Arc<Keyring> {
        self.keyring.load_full()
    }

    pub(crate) fn set_keyring(&self, keyring: Keyring) {
        self.keyring.store(Arc::new(keyring));
    }

    /// Returns the peers that were recently refused for lack of a common key.
    pub(crate) fn peers_without_common_key(&self, now: Instant) -> Vec<NodeId> {
        let mut mismatches = self.mismatches.lock();
        mismatches.retain(|_, refused_at| now < *refused_at + MISMATCH_MEMORY);
        mismatches.keys().copied().collect()
    }

    /// Checks the proofs that came with a peer's hello.
    pub(super) fn admit(
        &self,
        peer: NodeId,
        proofs: &[KeyProof],
        nonce: [u8; NONCE_BYTES],
        now: Instant,
    ) -> Result<(), HelloRefusal> {
        if proofs.is_empty() {
            return Err(HelloRefusal::NoProof);
        }
        if self.keyring().verifies(proofs, nonce) {
            self.mismatches.lock().remove(&peer);
            return Ok(());
        }

        // The health report names the peers that were refused for lack of a common key.
        let mut mismatches = self.mismatches.lock();
        if mismatches.len() < MAX_MISMATCHES || mismatches.contains_key(&peer) {
            mismatches.insert(peer, now);
        }
        Err(HelloRefusal::Keyring)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::clock;

    #[test]
    fn full_table_keeps_reporting_a_peer_that_retries() {
        let trust = PeerTrust::new(Keyring::of_repeated(&[1]));
        let nonce = [0; NONCE_BYTES];
        let proofs = Keyring::of_repeated(&[2]).prove(nonce);
        let peer = |number: usize| NodeId::from_bits(number as u128);
        let refuse =
            |number, now| assert_eq!(trust.admit(peer(number), &proofs, nonce, now), Err(HelloRefusal::Keyring));
        let start = clock::monotonic_now();
        for number in 1..=MAX_MISMATCHES {
            refuse(number, start);
        }

        let later = start + MISMATCH_MEMORY / 2;
        refuse(1, later);
        refuse(MAX_MISMATCHES + 1, later);

        assert_eq!(trust.peers_without_common_key(start + MISMATCH_MEMORY), [peer(1)]);
    }
}
