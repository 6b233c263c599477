//! Entry points for the fuzz targets in `kvnode/fuzz`; compiled only for tests and with the feature `fuzzing`.
//!
//! Each function gives the same bytes to every parser of one boundary, and returns whether any parser accepted them.
//! It panics if an accepted value changes when it is encoded and parsed again.

use std::fmt::Debug;

use bytes::{Bytes, BytesMut};
use protocol::ring::epoch::RingEpoch;
use protocol::ring::rebuild::RebuildProgress;
use protocol::ring::{first_epoch, next_epoch};

use crate::gossip::keyring::{Keyring, NONCE_BYTES};
use crate::gossip::{packet, saved_peers};
use crate::peer::{codec, wire};

pub use crate::api::fuzzing::cursors;

/// The nonce of the encrypted seed. A fuzzer cannot forge a packet with another one.
const SEED_NONCE: [u8; NONCE_BYTES] = [7; NONCE_BYTES];

/// Frames, handshakes, requests and replies between nodes, and the ring messages that they carry.
#[must_use]
pub fn peer_wire(data: &[u8]) -> bool {
    let bytes = || Bytes::copy_from_slice(data);
    let frames = decode_frames(data, usize::MAX);
    let short_read_bytes = 7;
    assert_eq!(decode_frames(data, short_read_bytes), frames, "frames depend on how the bytes arrive");

    let encode_request =
        |request: &_| encode_to_bytes(|out| wire::encode_request(out, request).expect("it was on the wire"));
    let encode_reply = |reply: &_| encode_to_bytes(|out| wire::encode_reply(out, reply).expect("it was on the wire"));
    let encode_hello = |hello: &_| encode_to_bytes(|out| wire::encode_hello(out, hello));
    let encode_welcome = |welcome: &_| encode_to_bytes(|out| wire::encode_welcome(out, welcome));

    let has_frames = !frames.is_empty();
    // `|` does not short-circuit, so every parser sees the input.
    has_frames
        | round_trip(bytes(), wire::decode_request, encode_request)
        | round_trip(bytes(), wire::decode_reply, encode_reply)
        | round_trip(bytes(), wire::decode_hello, encode_hello)
        | round_trip(bytes(), wire::decode_welcome, encode_welcome)
        | round_trip(
            bytes(),
            |bytes| first_epoch::FirstEpochRequest::from_bytes(&bytes),
            first_epoch::FirstEpochRequest::to_bytes,
        )
        | round_trip(
            bytes(),
            |bytes| first_epoch::FirstEpochReply::from_bytes(&bytes),
            first_epoch::FirstEpochReply::to_bytes,
        )
        | round_trip(
            bytes(),
            |bytes| next_epoch::NextEpochRequest::from_bytes(&bytes),
            next_epoch::NextEpochRequest::to_bytes,
        )
        | round_trip(
            bytes(),
            |bytes| next_epoch::NextEpochReply::from_bytes(&bytes),
            next_epoch::NextEpochReply::to_bytes,
        )
}

/// The frames before the first malformed one, when the bytes arrive in reads of this size.
fn decode_frames(data: &[u8], read_bytes: usize) -> Vec<codec::Frame> {
    let mut buffer = BytesMut::new();
    let mut frames = Vec::new();
    for read in data.chunks(read_bytes) {
        buffer.extend_from_slice(read);
        loop {
            match codec::take_frame(&mut buffer) {
                Ok(Some(frame)) => frames.push(frame),
                Ok(None) => break,
                Err(_) => return frames,
            }
        }
    }
    frames
}

/// Gossip packets, exchanges of member lists, remembered peers, and the keyring file.
#[must_use]
pub fn gossip(data: &[u8]) -> bool {
    let bytes = || Bytes::copy_from_slice(data);
    let encode_exchange = |exchange: &_| packet::encode_exchange(exchange).expect("it was on the wire").into();
    // `|` does not short-circuit, so every parser sees the input.
    fuzz_keyring_file(data)
        | fuzz_encrypted_packet(data)
        | round_trip(
            bytes(),
            |bytes| packet::decode(&bytes),
            |decoded| packet::encode(decoded).expect("it fits").into(),
        )
        | round_trip(bytes(), |bytes| packet::decode_exchange(&bytes), encode_exchange)
        | round_trip(bytes(), |bytes| saved_peers::from_bytes(&bytes), |peers| saved_peers::to_bytes(peers).into())
}

fn fuzz_keyring_file(data: &[u8]) -> bool {
    let Some(keyring) = std::str::from_utf8(data).ok().and_then(|text| Keyring::parse(text).ok()) else { return false };
    let sealed = keyring.seal(data, [1; _]).expect("the input is small");
    assert_eq!(keyring.open(&sealed).as_deref(), Ok(data));
    true
}

/// Anyone can send a datagram, so this is the one parser that unauthenticated bytes reach. A packet that decrypts must
/// be exactly what encrypting its content gives: no byte of it is unauthenticated.
fn fuzz_encrypted_packet(data: &[u8]) -> bool {
    let keyring = Keyring::of_repeated(&[1]);
    let Ok(content) = keyring.open(data) else { return false };
    assert_eq!(keyring.seal(&content, SEED_NONCE).expect("it is short"), data);
    true
}

/// Records, votes, counters and row names in the store, and the ring's stored documents.
#[must_use]
pub fn stored(data: &[u8]) -> bool {
    let bytes = || Bytes::copy_from_slice(data);
    let epoch = RingEpoch::from_bytes(data).inspect(assert_epoch_is_consistent);
    // `|` does not short-circuit, so every parser sees the input.
    epoch.is_ok()
        | crate::storage::fuzzing::fuzz_row_parsers(data)
        | round_trip(
            bytes(),
            |bytes| first_epoch::FirstEpochAcceptorState::from_bytes(&bytes),
            first_epoch::FirstEpochAcceptorState::to_bytes,
        )
        | round_trip(
            bytes(),
            |bytes| next_epoch::NextEpochAcceptorState::from_bytes(&bytes),
            next_epoch::NextEpochAcceptorState::to_bytes,
        )
        | round_trip(bytes(), |bytes| RebuildProgress::from_bytes(&bytes), RebuildProgress::to_bytes)
}

/// Lookups index an epoch's table without checks, so the parser must have validated it.
fn assert_epoch_is_consistent(epoch: &RingEpoch) {
    assert_eq!(RingEpoch::from_bytes(&epoch.to_bytes()).expect("an encoded epoch parses").hash(), epoch.hash());
    for node in epoch.nodes() {
        for partition in epoch.partitions_of(node.id) {
            assert!(epoch.replicas(partition).any(|replica| replica.id == node.id));
        }
    }
}

fn encode_to_bytes(encode: impl FnOnce(&mut BytesMut)) -> Bytes {
    let mut out = BytesMut::new();
    encode(&mut out);
    out.freeze()
}

/// Returns whether `bytes` decode. Panics if the value changes when it is encoded and decoded again.
fn round_trip<T: PartialEq + Debug, E: Debug>(
    bytes: Bytes,
    decode: impl Fn(Bytes) -> Result<T, E>,
    encode: impl Fn(&T) -> Bytes,
) -> bool {
    let Ok(value) = decode(bytes) else { return false };
    assert_eq!(decode(encode(&value)).expect("an encoded value parses"), value);
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the seeds that no parser accepts. From those the fuzzer would start outside the format.
    fn check(target: fn(&[u8]) -> bool, seeds: &str) -> Vec<&str> {
        let (mut invalid, mut refused) = (Vec::new(), 0);
        for line in seeds.lines() {
            let seed = hex::decode(line).expect("hexadecimal");
            invalid.extend((!target(&seed)).then_some(line));
            for at in 0..seed.len() {
                let mut changed = seed.clone();
                changed[at] ^= 0xff;
                refused += usize::from(!target(&changed)) + usize::from(!target(&seed[..at]));
            }
        }
        assert!(refused > 0, "every corrupt seed was accepted");
        invalid
    }

    #[test]
    fn seeds_parse_and_their_corruptions_never_panic() {
        let invalid = [
            check(peer_wire, include_str!("../fuzz/seeds/peer_wire.hex")),
            check(gossip, include_str!("../fuzz/seeds/gossip.hex")),
            check(stored, include_str!("../fuzz/seeds/stored.hex")),
            check(cursors, include_str!("../fuzz/seeds/cursors.hex")),
        ];
        assert!(invalid.iter().all(Vec::is_empty), "no parser accepts these seeds: {invalid:?}");
    }
}
