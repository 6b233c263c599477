//! Encodes event ids, from which a watcher can resume. They are opaque to clients and valid on every node.
//!
//! Most events carry one, so integers are written as protobuf varints: seven bits per byte, lowest first.
//! An id holds the ring epoch, the time up to which expiries were delivered (`ended_by`), and a position in the change
//! feed of each node process. A process id is random, so it is written as eight bytes instead.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::{Buf as _, BufMut as _};
use protocol::id::EpochNumber;
use protocol::watch::{FeedPosition, WatchCursor};

const VERSION: u8 = 1;
/// The maximum length of an encoded cursor: enough for a thousand nodes.
const MAX_CURSOR_BYTES: usize = 16 * 1024;

/// Encodes a cursor as an event id.
pub(super) fn encode(cursor: &WatchCursor) -> String {
    let mut out = vec![VERSION];
    put_varint(&mut out, cursor.epoch.0);
    put_varint(&mut out, cursor.ended_by);
    for position in &cursor.positions {
        out.put_u64(position.process);
        put_varint(&mut out, position.number);
    }
    URL_SAFE_NO_PAD.encode(out)
}

/// Decodes an event id. Returns `None` if it is malformed.
pub(super) fn parse(text: &str) -> Option<WatchCursor> {
    if text.len() > MAX_CURSOR_BYTES {
        return None;
    }
    let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
    let mut rest = bytes.as_slice();
    if rest.try_get_u8().ok()? != VERSION {
        return None;
    }

    let epoch = EpochNumber(read_varint(&mut rest)?);
    let ended_by = read_varint(&mut rest)?;
    let mut positions = Vec::new();
    while !rest.is_empty() {
        positions.push(FeedPosition { process: rest.try_get_u64().ok()?, number: read_varint(&mut rest)? });
    }
    Some(WatchCursor { epoch, ended_by, positions })
}

#[expect(clippy::cast_possible_truncation, reason = "seven bits fit")]
fn put_varint(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

fn read_varint(rest: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let byte = rest.try_get_u8().ok()?;
        number |= u64::from(byte & 0x7f).checked_shl(shift)?;
        if byte & 0x80 == 0 {
            return Some(number);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    /// nginx accepts 8 KiB in a request line or a header, which is half of a node's own limit.
    #[test]
    fn cursor_of_a_large_cluster_fits_in_a_request() {
        // A year of 100 000 writes per second on every node.
        let position = FeedPosition { process: u64::MAX, number: 100_000 * 365 * 86_400 };
        for (nodes, length) in [(99, 1859), (300, 5611)] {
            let cursor = WatchCursor { epoch: EpochNumber(9999), ended_by: 1 << 32, positions: vec![position; nodes] };
            let text = encode(&cursor);
            assert_eq!((text.len(), parse(&text)), (length, Some(cursor)));
        }
    }

    #[test]
    fn cursors_round_trip_and_are_short() {
        let at = |process, number| FeedPosition { process, number };
        for positions in [vec![], vec![at(u64::MAX, 0), at(1, 127), at(2, 128), at(3, u64::MAX)]] {
            let cursor = WatchCursor { epoch: EpochNumber(300), ended_by: 1_700_000_000, positions };
            assert_eq!(parse(&encode(&cursor)), Some(cursor));
        }
        let usual = vec![at(u64::MAX, 1_000_000); 3];
        assert_eq!(encode(&WatchCursor { epoch: EpochNumber(1), ended_by: 1_700_000_000, positions: usual }).len(), 54);
        for wrong in ["", "A", "AA", "AQ", "!", "AQEB_"] {
            assert_eq!(parse(wrong), None, "{wrong}");
        }
    }
}
