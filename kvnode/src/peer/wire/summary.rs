//! Encodes the summary of a replica's live keys, with which a node counts them.
//!
//! The key at which the summary stops comes first, and is empty if it covers the whole range. Then follow a `u16` count
//! and, for each partition, its number, its keys, their hash, and whether some are internal.

use bytes::{BufMut as _, BytesMut};
use protocol::id::PartitionId;
use protocol::summary::{PartitionSummary, RangeSummary};

use super::{Malformed, Reader, TooLarge, put_bounded_count, put_u16_length};

const WHAT: &str = "summary of keys";
const PARTITION_BYTES: usize = 2 + 4 + 8 + 1;

pub(super) fn put_summary(out: &mut BytesMut, summary: &RangeSummary) -> Result<(), TooLarge> {
    put_u16_length(out, summary.next.as_deref().unwrap_or_default(), WHAT)?;
    put_bounded_count(out, summary.partitions.len(), u16::MAX.into(), WHAT)?;
    for (partition, PartitionSummary { keys, hash, has_internal_keys }) in &summary.partitions {
        out.put_u16(partition.0);
        out.put_u32(*keys);
        out.put_u64(*hash);
        out.put_u8(u8::from(*has_internal_keys));
    }
    Ok(())
}

pub(super) fn decode_summary(reader: &mut Reader) -> Result<RangeSummary, Malformed> {
    let next = Some(reader.u16_bytes(WHAT)?).filter(|key| !key.is_empty());
    let count = usize::from(reader.u16(WHAT)?);
    let partitions = reader.items(count, PARTITION_BYTES, WHAT, |reader| {
        let partition = PartitionId(reader.u16(WHAT)?);
        let (keys, hash) = (reader.u32(WHAT)?, reader.u64(WHAT)?);
        Ok((partition, PartitionSummary { keys, hash, has_internal_keys: reader.bool(WHAT)? }))
    })?;

    if !partitions.is_sorted_by(|(first, _), (second, _)| first < second) {
        return Err(Malformed { what: WHAT });
    }
    Ok(RangeSummary { partitions: partitions.into_iter().collect(), next })
}

#[cfg(test)]
mod tests {
    use super::super::{decode_reply, encode_reply};
    use super::*;
    use crate::peer::PeerReply;

    #[test]
    fn golden_replies() {
        let partitions = [(PartitionId(2), PartitionSummary { keys: 3, hash: 0xab, has_internal_keys: true })].into();
        let partial = RangeSummary { partitions, next: Some("k".into()) };
        for (summary, expected) in
            [(RangeSummary::default(), "2100000000"), (partial, "2100016b000100020000000300000000000000ab01")]
        {
            let reply = PeerReply::Summary(summary);
            let mut out = BytesMut::new();
            encode_reply(&mut out, &reply).expect("small");
            assert_eq!(format!("{out:x}"), expected);
            assert_eq!(decode_reply(out.freeze()), Ok(reply));
        }
    }
}
