//! Encodes the gossip state that persists across restarts: `version 1 | incarnation 8 | count 2 |
//! (peer address, gossip address) each`.
//!
//! The caller stores it. Losing it is safe.

use super::packet::DecodeError;
use super::record::{Reader, get_address, get_incarnation, put_address, put_incarnation, versioned_reader};
use protocol::membership::{KnownPeer, SavedGossipState};

const VERSION: u8 = 1;

/// Encodes the state, with at most [`SavedGossipState::MAX_PEERS`] peers.
#[must_use]
pub(crate) fn to_bytes(remembered: &SavedGossipState) -> Vec<u8> {
    let peers = &remembered.peers[..remembered.peers.len().min(SavedGossipState::MAX_PEERS)];
    let mut bytes = vec![VERSION];
    put_incarnation(&mut bytes, remembered.incarnation);
    // The count always fits, because it is at most `MAX_PEERS`.
    bytes.extend_from_slice(&u16::try_from(peers.len()).unwrap_or(0).to_be_bytes());
    for peer in peers {
        put_address(&mut bytes, peer.peer);
        put_address(&mut bytes, peer.gossip);
    }
    bytes
}

/// Reads what [`to_bytes`] wrote.
///
/// # Errors
/// If the bytes are corrupt. The caller should then start without saved state.
pub(crate) fn from_bytes(bytes: &[u8]) -> Result<SavedGossipState, DecodeError> {
    let mut reader = versioned_reader(bytes, VERSION)?;
    let incarnation = get_incarnation(&mut reader)?;
    let count = usize::from(reader.u16("count")?);
    if count > SavedGossipState::MAX_PEERS {
        return Err(DecodeError::Invalid { part: "count of peers" });
    }
    let peer = |reader: &mut Reader<'_>| Ok(KnownPeer { peer: get_address(reader)?, gossip: get_address(reader)? });
    let peers = (0..count).map(|_| peer(&mut reader)).collect::<Result<_, DecodeError>>()?;
    reader.finish()?;
    Ok(SavedGossipState { incarnation, peers })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use protocol::membership::member::Incarnation;

    proptest! {
        #[test]
        fn saved_state_round_trips(incarnation in 0..1_u64 << 56, ports in proptest::collection::vec(any::<(u16, u16)>(), 0..64)) {
            let peer = |(peer, gossip)| KnownPeer { peer: ([127, 0, 0, 1], peer).into(), gossip: ([0; 16], gossip).into() };
            let peers = ports.into_iter().map(peer).collect();
            let remembered = SavedGossipState { incarnation: Incarnation::new(incarnation).unwrap(), peers };
            prop_assert_eq!(from_bytes(&to_bytes(&remembered)), Ok(remembered));
        }

        #[test]
        fn random_bytes_are_rejected(noise: Vec<u8>) {
            prop_assert!(from_bytes(&noise).is_err());
        }
    }
}
