//! Encodes the pages and positions of change feeds, which nodes with watchers request from their peers.
//!
//! `protocol::watch` defines feeds and detects gaps in them.

use bytes::{BufMut as _, BytesMut};
use protocol::id::EpochNumber;
use protocol::watch::confirmation::{Confirmed, ConfirmedPage};
use protocol::watch::feed::{FeedPage, FeedStart, MAX_PAGE_ENTRIES};
use protocol::watch::filter::KeyFilter;
use protocol::watch::{FeedEntry, FeedPosition};

use super::record::{
    MIN_KEY_BYTES, MIN_RECORD_BYTES, decode_key, decode_record, decode_stamp, put_key, put_record, put_stamp,
};
use super::{Malformed, Reader, TooLarge, put_bounded_count, put_u16_length};

const NOW: u8 = 0;
const POSITION: u8 = 1;
const EPOCH: u8 = 2;
const STAMP_BYTES: usize = 20;

pub(super) fn put_feed_start(out: &mut BytesMut, since: FeedStart) {
    match since {
        FeedStart::Now => out.put_u8(NOW),
        FeedStart::Position(at) => {
            out.put_u8(POSITION);
            put_position(out, at);
        }
        FeedStart::Epoch(epoch) => {
            out.put_u8(EPOCH);
            out.put_u64(epoch.0);
        }
    }
}

pub(super) fn decode_feed_start(reader: &mut Reader) -> Result<FeedStart, Malformed> {
    let what = "feed position";
    match reader.u8(what)? {
        NOW => Ok(FeedStart::Now),
        POSITION => decode_position(reader).map(FeedStart::Position),
        EPOCH => Ok(FeedStart::Epoch(EpochNumber(reader.u64(what)?))),
        _ => Err(Malformed { what }),
    }
}

fn put_position(out: &mut BytesMut, at: FeedPosition) {
    out.put_u64(at.process);
    out.put_u64(at.number);
}

fn decode_position(reader: &mut Reader) -> Result<FeedPosition, Malformed> {
    let what = "feed position";
    Ok(FeedPosition { process: reader.u64(what)?, number: reader.u64(what)? })
}

/// Appends a page. It starts with the id of the node's previous process if this feed continues that one's, or else 0.
pub(super) fn put_page(out: &mut BytesMut, page: &FeedPage) -> Result<(), TooLarge> {
    let FeedPage { after: previous_process, hints: entries, .. } = page;
    out.put_u64(*previous_process);
    put_position(out, page.first);
    out.put_u8(u8::from(page.continues));
    put_bounded_count(out, entries.len(), MAX_PAGE_ENTRIES, "feed page")?;
    for entry in entries {
        put_stamp(out, entry.stamp);
        put_key(out, &entry.key)?;
    }
    Ok(())
}

pub(super) fn decode_page(reader: &mut Reader) -> Result<FeedPage, Malformed> {
    let what = "feed page";
    let previous_process = reader.u64(what)?;
    let first = decode_position(reader)?;
    let continues = reader.bool(what)?;
    let count = usize::from(reader.u16(what)?);
    let entries = reader.items(count, STAMP_BYTES + MIN_KEY_BYTES, what, |reader| {
        Ok(FeedEntry { stamp: decode_stamp(reader)?, key: decode_key(reader)? })
    })?;
    // Only a filtered page skips entries, and `decode_confirmed_page` reads their number.
    Ok(FeedPage { after: previous_process, first, hints: entries, continues, skipped: 0 })
}

pub(super) fn put_filter(out: &mut BytesMut, filter: &KeyFilter) -> Result<(), TooLarge> {
    let (prefix_lengths, bits) = filter.parts();
    out.put_u64(prefix_lengths);
    put_u16_length(out, bits, "feed filter")
}

pub(super) fn decode_filter(reader: &mut Reader) -> Result<KeyFilter, Malformed> {
    let what = "feed filter";
    KeyFilter::from_parts(reader.u64(what)?, &reader.u16_bytes(what)?).ok_or(Malformed { what })
}

/// Appends a plain page, then what only a confirmed one has: its count of skipped entries, the epoch and bitmap of the
/// entries that the replica confirms as current, and the attached records, each after the index of its entry.
pub(super) fn put_confirmed_page(out: &mut BytesMut, reply: &ConfirmedPage) -> Result<(), TooLarge> {
    put_page(out, &reply.page)?;
    out.put_u16(reply.page.skipped);
    out.put_u64(reply.confirmed.epoch.0);
    out.put_u64(reply.confirmed.entries);
    out.put_u8(u8::try_from(reply.records.len()).map_err(|_| TooLarge { what: "feed page" })?);
    reply.records.iter().try_for_each(|(index, record)| {
        out.put_u8(*index);
        put_record(out, record)
    })
}

/// Decodes a page and what follows it: the number of entries that the filter skipped, a bitmap of those that the
/// replica confirms as its current versions, and the attached records.
pub(super) fn decode_confirmed_page(reader: &mut Reader) -> Result<ConfirmedPage, Malformed> {
    let what = "feed confirmations";
    let mut page = decode_page(reader)?;
    page.skipped = reader.u16(what)?;
    let confirmed = Confirmed { epoch: EpochNumber(reader.u64(what)?), entries: reader.u64(what)? };
    let count = usize::from(reader.u8(what)?);
    let min_item_bytes = size_of::<u8>() + MIN_RECORD_BYTES;
    let records = reader.items(count, min_item_bytes, what, |reader| {
        let entry_index = reader.u8(what)?;
        Ok((entry_index, decode_record(reader)?))
    })?;
    Ok(ConfirmedPage { page, confirmed, records })
}

#[cfg(test)]
mod tests {

    use bytes::Bytes;
    use protocol::key::Key;
    use protocol::record::{Content, Record};
    use protocol::stamp::Stamp;

    use super::super::{decode_reply, decode_request, encode_reply, encode_request};
    use super::*;
    use crate::peer::{PeerReply, PeerRequest};

    const PLACE: FeedPosition = FeedPosition { process: 0xa, number: 0xb };

    #[test]
    fn golden_requests_of_version_3() {
        fn check(since: FeedStart, expected: &str) {
            let request = PeerRequest::Changes { since, wait_millis: 1000 };
            let mut out = BytesMut::new();
            encode_request(&mut out, &request).expect("small");
            assert_eq!(hex::encode(&out), expected);
            assert_eq!(decode_request(out.freeze()), Ok(request));
        }
        check(FeedStart::Now, "1100000003e8");
        check(FeedStart::Position(PLACE), "1101000000000000000a000000000000000b000003e8");
        check(FeedStart::Epoch(EpochNumber(7)), "11020000000000000007000003e8");
    }

    #[test]
    fn golden_confirmed_changes_of_version_5() {
        let filter = KeyFilter::new([&Key::parse("k").expect("a key")], [&b"p/"[..]]);
        let request = PeerRequest::ConfirmedChanges { since: FeedStart::Position(PLACE), wait_millis: 1000, filter };
        let mut out = BytesMut::new();
        encode_request(&mut out, &request).expect("small");
        assert_eq!(
            hex::encode(&out),
            "1701000000000000000a000000000000000b000003e8000000000000000400080000800102300008"
        );
        let without_bits = [&out[..out.len() - 10], &[0, 0]].concat();
        assert_eq!(decode_request(without_bits.into()), Err(Malformed { what: "feed filter" }));
        assert_eq!(decode_request(out.split().freeze()), Ok(request));

        let hint =
            |time| FeedEntry { key: Key::parse("k").expect("a key"), stamp: Stamp { time, writer: 0xb2, rmw: 0xc3 } };
        let page =
            FeedPage { after: 9, first: PLACE, hints: vec![hint(0xa1), hint(0xa2)], continues: true, skipped: 5 };
        let confirmed = Confirmed::check(EpochNumber(7), &page.hints, |hint| hint.stamp.time == 0xa2);
        let records = vec![(1, Record { stamp: page.hints[1].stamp, content: Content::Tombstone })];
        let reply = PeerReply::ConfirmedChanges(ConfirmedPage { page, confirmed, records });
        encode_reply(&mut out, &reply).expect("small");
        let expected = concat!(
            "170000000000000009000000000000000a000000000000000b010002",
            "00000000000000a100000000000000b2000000c300016b00000000000000a200000000000000b2000000c300016b",
            "000500000000000000070000000000000002",
            "010100000000000000a200000000000000b2000000c300",
        );
        assert_eq!(hex::encode(&out), expected);
        assert_eq!(decode_reply(out.freeze()), Ok(reply));
    }

    #[test]
    fn golden_replies_of_version_3() {
        let key = Key::parse(Bytes::from_static(b"k")).expect("a key");
        let stamp = Stamp { time: 0xa1, writer: 0xb2, rmw: 0xc3 };
        let page = PeerReply::Changes(FeedPage {
            after: 9,
            first: PLACE,
            hints: vec![FeedEntry { key, stamp }],
            continues: true,
            skipped: 0,
        });
        let mut out = BytesMut::new();
        encode_reply(&mut out, &page).expect("small");
        let expected =
            "120000000000000009000000000000000a000000000000000b01000100000000000000a100000000000000b2000000c300016b";
        assert_eq!(hex::encode(&out), expected);
        assert_eq!(decode_reply(out.freeze()), Ok(page));
    }
}
