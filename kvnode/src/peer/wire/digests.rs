//! Encodes the hashes by which replicas compare partitions.
//!
//! Each list is a `u16` count, then per item a `u16` partition and its `u64` hashes: the root in a request, and all
//! segments in a reply.

use bytes::{BufMut as _, BytesMut};
use protocol::digest::{PartitionDigest, SEGMENTS};
use protocol::id::PartitionId;

use super::{Malformed, Reader, TooLarge};

const WHAT: &str = "list of hashes";

pub(super) fn put_roots(out: &mut BytesMut, roots: &[(PartitionId, u64)]) -> Result<(), TooLarge> {
    put_list(out, roots, std::slice::from_ref)
}

pub(super) fn put_digests(out: &mut BytesMut, digests: &[(PartitionId, PartitionDigest)]) -> Result<(), TooLarge> {
    put_list(out, digests, |digest| &digest.0)
}

fn put_list<T>(out: &mut BytesMut, list: &[(PartitionId, T)], hashes: fn(&T) -> &[u64]) -> Result<(), TooLarge> {
    out.put_u16(u16::try_from(list.len()).map_err(|_| TooLarge { what: WHAT })?);
    for (partition, item) in list {
        out.put_u16(partition.0);
        hashes(item).iter().for_each(|hash| out.put_u64(*hash));
    }
    Ok(())
}

pub(super) fn decode_roots(reader: &mut Reader) -> Result<Vec<(PartitionId, u64)>, Malformed> {
    let count = usize::from(reader.u16(WHAT)?);
    reader.items(count, 2 + 8, WHAT, |reader| Ok((PartitionId(reader.u16(WHAT)?), reader.u64(WHAT)?)))
}

pub(super) fn decode_digests(reader: &mut Reader) -> Result<Vec<(PartitionId, PartitionDigest)>, Malformed> {
    let count = usize::from(reader.u16(WHAT)?);
    let item_bytes = size_of::<u16>() + SEGMENTS * size_of::<u64>();
    reader.items(count, item_bytes, WHAT, |reader| {
        let partition = PartitionId(reader.u16(WHAT)?);
        let mut digest = PartitionDigest::default();
        for hash in &mut digest.0 {
            *hash = reader.u64(WHAT)?;
        }
        Ok((partition, digest))
    })
}

#[cfg(test)]
mod tests {
    use protocol::id::EpochNumber;

    use super::super::{decode_reply, decode_request, encode_reply, encode_request};
    use super::*;
    use crate::peer::{PeerReply, PeerRequest};

    #[test]
    fn golden_requests() {
        let digests = PeerRequest::Digests { epoch: EpochNumber(7), roots: vec![(PartitionId(2), 0xab)] };
        for (request, expected) in [(digests, "1200000000000000070001000200000000000000ab"), (PeerRequest::Pace, "13")]
        {
            let mut out = BytesMut::new();
            encode_request(&mut out, &request).expect("small");
            assert_eq!(format!("{out:x}"), expected);
            assert_eq!(decode_request(out.freeze()), Ok(request));
        }
    }

    #[test]
    fn golden_replies() {
        let digests = PeerReply::Digests(vec![(PartitionId(2), PartitionDigest([0xab; SEGMENTS]))]);
        let segments = format!("1300010002{}", "00000000000000ab".repeat(64));
        for (reply, expected) in [(digests, segments.as_str()), (PeerReply::Pace(8), "1408")] {
            let mut out = BytesMut::new();
            encode_reply(&mut out, &reply).expect("small");
            assert_eq!(format!("{out:x}"), expected);
            assert_eq!(decode_reply(out.freeze()), Ok(reply));
        }
    }
}
