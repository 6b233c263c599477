//! Encodes stored counters: a few integers in one row, with the usual row checksum.
//!
//! A counter that is corrupt or of an unknown format reads as absent.

use bytes::{BufMut, Bytes};

use super::record::{CHECKSUM, CHECKSUM_PLACEHOLDER, NO_FLAGS, checksum};

const FORMAT: u8 = 1;
const HEADER_BYTES: usize = 6;

/// Encodes the numbers as `format 1 | 0 | CRC-32 4 | numbers`.
pub(crate) fn encode<const N: usize>(row: &[u8], numbers: [u64; N]) -> Bytes {
    let mut out = Vec::with_capacity(HEADER_BYTES + size_of::<[u64; N]>());
    out.extend_from_slice(&[FORMAT, NO_FLAGS]);
    out.put_u32(CHECKSUM_PLACEHOLDER);
    numbers.into_iter().for_each(|number| out.put_u64(number));
    let checksum = checksum(row, &out);
    out[CHECKSUM].copy_from_slice(&checksum.to_be_bytes());
    out.into()
}

/// Decodes the numbers, or returns `None` if the row is corrupt.
pub(crate) fn decode<const N: usize>(row: &[u8], stored: &[u8]) -> Option<[u64; N]> {
    let numbers = stored.get(HEADER_BYTES..)?;
    let intact = stored[0] == FORMAT && checksum(row, stored).to_be_bytes() == stored[CHECKSUM];
    if !intact || numbers.len() != size_of::<[u64; N]>() {
        return None;
    }

    let (numbers, _) = numbers.as_chunks::<8>();
    Some(std::array::from_fn(|index| u64::from_be_bytes(numbers[index])))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_round_trip_and_corruption_is_detected() {
        let stored = encode(b"row", [1, u64::MAX]);
        assert_eq!(decode(b"row", &stored), Some([1, u64::MAX]));
        assert_eq!(decode::<3>(b"row", &stored), None);
        assert_eq!(decode::<2>(b"other", &stored), None);
        for length in 0..stored.len() {
            assert_eq!(decode::<2>(b"row", &stored[..length]), None, "{length}");
        }
    }
}
