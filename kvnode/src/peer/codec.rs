//! Frames: `u32 length | u8 kind | u64 id | …`, where the length counts what follows it.
//!
//! A request has a `u32` timeout in milliseconds and a `u8` class before its body; a reply has only the body. The
//! caller chooses ids, and replies return them in any order. In place of the id, a ping reports the caller's batch
//! number and a pong the responder's wall clock. A length over [`MAX_FRAME_BYTES`] is refused before any allocation.
//!
//! This module does no I/O and does not decode bodies.

use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};

use super::wire::{self, Malformed, TooLarge};
use super::{PeerReply, PeerRequest, TrafficClass};

/// Longest frame after its length field: a value of 1 MiB fits with room, and so do 128 records of 24 KiB each.
pub(crate) const MAX_FRAME_BYTES: usize = 4 * 1024 * 1024;

/// Bytes of the length field.
const LENGTH_BYTES: usize = 4;
/// The size of a frame's kind and id fields.
const HEADER_BYTES: usize = 9;
/// The size of a request's deadline and traffic class fields.
const REQUEST_HEADER_BYTES: usize = 5;

const REQUEST: u8 = 1;
const REPLY: u8 = 2;
const PING: u8 = 3;
const PONG: u8 = 4;

/// One frame, its body still undecoded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Frame {
    /// Asks for a reply with the same id.
    Request {
        /// The request id, chosen by the caller.
        id: u64,
        /// The caller's remaining timeout when it sent the frame.
        remaining: Duration,
        class: TrafficClass,
        /// The encoded request; see [`wire::decode_request`].
        body: Bytes,
    },
    Reply {
        /// The id of the request.
        id: u64,
        /// The encoded reply; see [`wire::decode_reply`].
        body: Bytes,
    },
    /// A liveness check. The accepting end sends one only if two processes claim the dialer's node id.
    Ping {
        /// The caller's last durable batch number plus one, or 0 if it is not serving yet.
        id: u64,
    },
    Pong {
        /// The responder's wall clock in microseconds.
        id: u64,
    },
}

/// Takes the next whole frame off the buffer; none if more bytes are needed. Bodies share the buffer's memory.
pub(crate) fn take_frame(buffer: &mut BytesMut) -> Result<Option<Frame>, Malformed> {
    let Some(length) = buffer.first_chunk::<LENGTH_BYTES>() else { return Ok(None) };
    let length = usize::try_from(u32::from_be_bytes(*length)).unwrap_or(usize::MAX);
    if !(HEADER_BYTES..=MAX_FRAME_BYTES).contains(&length) {
        return Err(Malformed { what: "frame length" });
    }
    if buffer.len() < LENGTH_BYTES + length {
        return Ok(None);
    }
    buffer.advance(LENGTH_BYTES);
    parse(buffer.split_to(length).freeze()).map(Some)
}

/// Returns how many bytes the frame at the start of the buffer still lacks; 0 if its length has not arrived.
pub(super) fn missing_bytes(buffer: &[u8]) -> usize {
    let Some((length, received)) = buffer.split_first_chunk::<LENGTH_BYTES>() else { return 0 };
    (u32::from_be_bytes(*length) as usize).min(MAX_FRAME_BYTES).saturating_sub(received.len())
}

/// Parses a frame without its length field. The caller has checked that it holds at least the kind and the id.
fn parse(mut frame: Bytes) -> Result<Frame, Malformed> {
    let kind = frame.get_u8();
    let id = frame.get_u64();
    match kind {
        REQUEST if frame.len() >= REQUEST_HEADER_BYTES => {
            let remaining = Duration::from_millis(frame.get_u32().into());
            let class = decode_class(frame.get_u8())?;
            Ok(Frame::Request { id, remaining, class, body: frame })
        }
        REPLY => Ok(Frame::Reply { id, body: frame }),
        PING if frame.is_empty() => Ok(Frame::Ping { id }),
        PONG if frame.is_empty() => Ok(Frame::Pong { id }),
        _ => Err(Malformed { what: "frame kind" }),
    }
}

fn decode_class(number: u8) -> Result<TrafficClass, Malformed> {
    match number {
        1 => Ok(TrafficClass::Client),
        2 => Ok(TrafficClass::Repair),
        3 => Ok(TrafficClass::Hints),
        4 => Ok(TrafficClass::Sync),
        _ => Err(Malformed { what: "class" }),
    }
}

fn class_number(class: TrafficClass) -> u8 {
    match class {
        TrafficClass::Client => 1,
        TrafficClass::Repair => 2,
        TrafficClass::Hints => 3,
        TrafficClass::Sync => 4,
    }
}

/// Appends a request with the timeout `remaining` (rounded up to milliseconds, at most 49 days). On error `out` is
/// unchanged.
pub(crate) fn put_request(
    out: &mut BytesMut,
    id: u64,
    remaining: Duration,
    class: TrafficClass,
    request: &PeerRequest,
) -> Result<(), TooLarge> {
    put_frame(out, REQUEST, id, |out| {
        let millis = remaining.as_nanos().div_ceil(1_000_000);
        out.put_u32(u32::try_from(millis).unwrap_or(u32::MAX));
        out.put_u8(class_number(class));
        wire::encode_request(out, request)
    })
}

/// Appends a reply. On error `out` is unchanged.
pub(crate) fn put_reply(out: &mut BytesMut, id: u64, reply: &PeerReply) -> Result<(), TooLarge> {
    put_frame(out, REPLY, id, |out| wire::encode_reply(out, reply))
}

pub(crate) fn put_ping(out: &mut BytesMut, id: u64) {
    put_frame(out, PING, id, |_| Ok(())).expect("invariant: an empty frame fits");
}

pub(crate) fn put_pong(out: &mut BytesMut, id: u64) {
    put_frame(out, PONG, id, |_| Ok(())).expect("invariant: an empty frame fits");
}

/// Appends a frame whose body `put_body` writes. On error `out` is unchanged.
fn put_frame(
    out: &mut BytesMut,
    kind: u8,
    id: u64,
    put_body: impl FnOnce(&mut BytesMut) -> Result<(), TooLarge>,
) -> Result<(), TooLarge> {
    let start = out.len();
    // The length is filled in once the body is encoded.
    out.put_u32(0);
    out.put_u8(kind);
    out.put_u64(id);

    let length_field = put_body(out).and_then(|()| {
        let length = out.len() - start - LENGTH_BYTES;
        match u32::try_from(length) {
            Ok(field) if length <= MAX_FRAME_BYTES => Ok(field),
            _ => Err(TooLarge { what: "message" }),
        }
    });

    match length_field {
        Ok(length) => {
            out[start..start + LENGTH_BYTES].copy_from_slice(&length.to_be_bytes());
            Ok(())
        }
        Err(error) => {
            out.truncate(start);
            Err(error)
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn buffer(fill: impl FnOnce(&mut BytesMut)) -> BytesMut {
        let mut out = BytesMut::new();
        fill(&mut out);
        out
    }

    fn request(out: &mut BytesMut) {
        put_request(out, 5, Duration::from_micros(1_500), TrafficClass::Hints, &PeerRequest::FetchEpoch)
            .expect("small");
    }

    fn reply(out: &mut BytesMut) {
        put_reply(out, 6, &PeerReply::WrittenMany).expect("small");
    }

    #[test]
    fn golden_frames() {
        let hex = |fill: fn(&mut BytesMut)| format!("{:x}", buffer(fill));
        insta::assert_snapshot!(hex(request), @"0000000f01000000000000000500000002030a");
        insta::assert_snapshot!(hex(reply), @"0000000a02000000000000000608");
        insta::assert_snapshot!(hex(|out| put_ping(out, 7)), @"00000009030000000000000007");
        insta::assert_snapshot!(hex(|out| put_pong(out, 7)), @"00000009040000000000000007");
    }

    #[test]
    fn fragmented_frames_decode_in_order() {
        let whole = buffer(|out| {
            request(out);
            reply(out);
            put_ping(out, 7);
            put_pong(out, 8);
        });
        let expected = [
            Frame::Request {
                id: 5,
                remaining: Duration::from_millis(2),
                class: TrafficClass::Hints,
                body: Bytes::from_static(&[10]),
            },
            Frame::Reply { id: 6, body: Bytes::from_static(&[8]) },
            Frame::Ping { id: 7 },
            Frame::Pong { id: 8 },
        ];
        for step in [1, 3, 7, 100] {
            let (mut arrived, mut frames) = (BytesMut::new(), Vec::new());
            for piece in whole.chunks(step) {
                arrived.put_slice(piece);
                while let Some(frame) = take_frame(&mut arrived).expect("well-formed") {
                    frames.push(frame);
                }
            }
            assert_eq!(frames, expected, "{step}");
        }
    }

    #[test]
    fn lengths_out_of_range_are_refused_at_once() {
        for length in [0, 8, 4 * 1024 * 1024 + 1, u32::MAX] {
            let mut bytes = BytesMut::from(&length.to_be_bytes()[..]);
            assert_eq!(take_frame(&mut bytes), Err(Malformed { what: "frame length" }), "{length}");
            assert!(bytes.capacity() < 1024);
        }
    }

    #[test]
    fn oversized_request_leaves_buffer_unchanged() {
        let mut out = buffer(reply);
        let before = out.clone();
        let large = PeerRequest::GossipExchange(Bytes::from(vec![0; MAX_FRAME_BYTES]));
        assert!(put_request(&mut out, 1, Duration::ZERO, TrafficClass::Client, &large).is_err());
        assert_eq!(out, before);
    }

    proptest! {
        #[test]
        fn random_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..100), small in any::<bool>()) {
            let mut buffer = BytesMut::from(&bytes[..]);
            if small && buffer.len() >= 4 {
                buffer[..3].fill(0);
            }
            while let Ok(Some(_)) = take_frame(&mut buffer) {}
            prop_assert!(buffer.len() <= bytes.len());
        }
    }
}
