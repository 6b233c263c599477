//! The stored format of a key's Paxos acceptor state for conditional writes. It must stay compatible across releases.
//!
//! It is the value of a record in a row of its own (`p`, partition, key), so that it gets the checksum, the chunks and
//! the scrub of any other; the record's stamp only counts up. Releases that know no conditional writes skip these rows.
//!
//! ```text
//! format 1 | promised 24 | 0, or 1 and: ballot 24 | stamp 20 | count 8 | length 1, outcomes 38 each | record
//! ballot   epoch 8 | round 8 | proposer 8        outcome   id 16 | applied 1 | stamp 20 | found a value 1
//! record   0 none | 1 tombstone | 2 value: flags 1 | expires_at 8? | length 1, content type? | the bytes
//! ```

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use protocol::id::EpochNumber;
use protocol::record::{Content, Record, Value};
use protocol::register::acceptor::{AcceptedProposal, Acceptor, Ballot, OperationId, Proposal, RecordedOutcome};
use protocol::stamp::Stamp;

use super::keyspace::put_stamp;

const FORMAT: u8 = 1;
const NO_RECORD: u8 = 0;
const TOMBSTONE: u8 = 1;
const VALUE: u8 = 2;
const EXPIRES: u8 = 1;
const CONTENT_TYPE: u8 = 2;
const OUTCOME_BYTES: usize = 38;

/// The capacity that a buffer starts with, besides the value.
const TYPICAL_OVERHEAD_BYTES: usize = 512;
/// Upper bound on the encoded size excluding the value: ballots, outcomes, a content type and a margin.
pub(crate) const MAX_OVERHEAD_BYTES: usize = 12 << 10;

pub(crate) fn encode(acceptor: &Acceptor) -> Bytes {
    let record = acceptor.accepted.as_ref().and_then(|accepted| accepted.proposal.record.as_ref());
    let mut out = Vec::with_capacity(TYPICAL_OVERHEAD_BYTES + record.map_or(0, Record::value_bytes));
    out.put_u8(FORMAT);
    put_ballot(&mut out, acceptor.promised);
    out.put_u8(u8::from(acceptor.accepted.is_some()));
    if let Some(AcceptedProposal { ballot, proposal }) = &acceptor.accepted {
        put_ballot(&mut out, *ballot);
        put_stamp(&mut out, proposal.stamp);
        out.put_u64(proposal.count);

        // The number of outcomes is stored in one byte, so at most 255 are written.
        let outcome_count = u8::try_from(proposal.decided.len()).unwrap_or(u8::MAX);
        out.put_u8(outcome_count);
        for decided in proposal.decided.iter().take(usize::from(outcome_count)) {
            out.put_u128(decided.id.0);
            out.put_u8(u8::from(decided.took_place));
            put_stamp(&mut out, decided.stamp);
            out.put_u8(u8::from(decided.found_value));
        }
        put_content(&mut out, proposal.record.as_ref().map(|record| &record.content));
    }
    out.into()
}

fn put_ballot(out: &mut Vec<u8>, ballot: Ballot) {
    out.put_u64(ballot.epoch.0);
    out.put_u64(ballot.round);
    out.put_u64(ballot.proposer);
}

fn put_content(out: &mut Vec<u8>, content: Option<&Content>) {
    let value = match content {
        None => return out.put_u8(NO_RECORD),
        Some(Content::Tombstone) => return out.put_u8(TOMBSTONE),
        Some(Content::Value(value)) => value,
    };
    // The API rejects longer content types. Dropping one here is better than writing an undecodable row.
    let content_type = value.content_type.as_ref().and_then(|text| Some((text, u8::try_from(text.len()).ok()?)));
    let expiry_flag = if value.expires_at.is_some() { EXPIRES } else { 0 };
    let type_flag = if content_type.is_some() { CONTENT_TYPE } else { 0 };
    out.put_slice(&[VALUE, expiry_flag | type_flag]);
    if let Some(at) = value.expires_at {
        out.put_u64(at);
    }
    if let Some((text, length)) = content_type {
        out.put_u8(length);
        out.put_slice(text.as_bytes());
    }
    out.put_slice(&value.bytes);
}

/// Decodes acceptor state, or returns `None` if it is malformed. The value is a slice of `stored`.
pub(crate) fn decode(mut stored: Bytes) -> Option<Acceptor> {
    let bytes = &mut stored;
    if bytes.try_get_u8().ok()? != FORMAT {
        return None;
    }
    let promised = decode_ballot(bytes)?;
    let accepted = match bytes.try_get_u8().ok()? {
        0 => None,
        1 => Some(AcceptedProposal { ballot: decode_ballot(bytes)?, proposal: decode_proposal(bytes)? }),
        _ => return None,
    };
    bytes.is_empty().then_some(Acceptor { promised, accepted })
}

/// Returns the accepted proposal in a record from a scan of votes; `None` if it has none or is malformed.
pub(crate) fn accepted_proposal(votes: &Record) -> Option<Proposal> {
    let Content::Value(value) = &votes.content else { return None };
    Some(decode(value.bytes.clone())?.accepted?.proposal)
}

fn decode_ballot(bytes: &mut Bytes) -> Option<Ballot> {
    let epoch = EpochNumber(bytes.try_get_u64().ok()?);
    Some(Ballot { epoch, round: bytes.try_get_u64().ok()?, proposer: bytes.try_get_u64().ok()? })
}

fn decode_stamp(bytes: &mut Bytes) -> Option<Stamp> {
    Some(Stamp { time: bytes.try_get_u64().ok()?, writer: bytes.try_get_u64().ok()?, rmw: bytes.try_get_u32().ok()? })
}

fn decode_proposal(bytes: &mut Bytes) -> Option<Proposal> {
    let stamp = decode_stamp(bytes)?;
    let write_count = bytes.try_get_u64().ok()?;
    let outcome_count = usize::from(bytes.try_get_u8().ok()?);
    if outcome_count * OUTCOME_BYTES > bytes.len() {
        return None;
    }
    let outcomes = (0..outcome_count).map(|_| decode_outcome(bytes)).collect::<Option<Vec<_>>>()?;

    let record = match bytes.try_get_u8().ok()? {
        NO_RECORD => None,
        TOMBSTONE => Some(Record { stamp, content: Content::Tombstone }),
        VALUE => Some(Record { stamp, content: Content::Value(decode_value(bytes)?) }),
        _ => return None,
    };
    Some(Proposal { stamp, record, count: write_count, decided: outcomes })
}

fn decode_outcome(bytes: &mut Bytes) -> Option<RecordedOutcome> {
    let id = OperationId(bytes.try_get_u128().ok()?);
    let took_place = bytes.try_get_u8().ok()? == 1;
    Some(RecordedOutcome { id, took_place, stamp: decode_stamp(bytes)?, found_value: bytes.try_get_u8().ok()? == 1 })
}

fn decode_value(bytes: &mut Bytes) -> Option<Value> {
    let flags = bytes.try_get_u8().ok().filter(|flags| flags & !(EXPIRES | CONTENT_TYPE) == 0)?;
    let expires_at = if flags & EXPIRES == 0 { None } else { Some(bytes.try_get_u64().ok()?) };
    let content_type = if flags & CONTENT_TYPE == 0 { None } else { Some(decode_text(bytes)?) };
    Some(Value { bytes: std::mem::take(bytes), content_type, expires_at })
}

fn decode_text(bytes: &mut Bytes) -> Option<Arc<str>> {
    let length = usize::from(bytes.try_get_u8().ok()?);
    if length > bytes.len() {
        return None;
    }
    let text = bytes.split_to(length);
    std::str::from_utf8(&text).ok().map(Arc::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn acceptor(content: Option<Content>) -> Acceptor {
        let ballot = |round| Ballot { epoch: EpochNumber(1), round, proposer: 0xa };
        let stamp = Stamp { time: 2, writer: 3, rmw: 4 };
        let decided = vec![RecordedOutcome { id: OperationId(5), took_place: true, stamp, found_value: true }];
        let record = content.map(|content| Record { stamp, content });
        let proposal = Proposal { stamp, record, count: 6, decided };
        Acceptor { promised: ballot(8), accepted: Some(AcceptedProposal { ballot: ballot(7), proposal }) }
    }

    fn value(content_type: Option<&str>, expires_at: Option<u64>) -> Option<Content> {
        let content_type = content_type.map(Arc::from);
        Some(Content::Value(Value { bytes: Bytes::from_static(b"value"), content_type, expires_at }))
    }

    #[test]
    fn format_1_is_pinned() {
        let stored = hex::encode(encode(&acceptor(value(Some("a/b"), Some(9)))));
        assert_eq!(
            stored,
            concat!(
                "0100000000000000010000000000000008000000000000000a0100000000000000010000000000000007000000000000",
                "000a00000000000000020000000000000003000000040000000000000006010000000000000000000000000000000501",
                "0000000000000002000000000000000300000004010203000000000000000903612f6276616c7565",
            )
        );
    }

    #[test]
    fn acceptor_state_round_trips_and_truncation_is_detected() {
        let states = [None, Some(Content::Tombstone), value(None, None), value(Some("a/b"), Some(9))].map(acceptor);
        for state in states.iter().chain([&Acceptor::NEW]) {
            let stored = encode(state);
            assert_eq!(decode(stored.clone()).as_ref(), Some(state));
            // A value is the rest of its row, so this format cannot notice a cut within the value.
            let header = stored.strip_suffix(b"value").unwrap_or(&stored);
            for length in 0..header.len() {
                assert_eq!(decode(stored.slice(..length)), None, "{length}");
            }
        }
    }
}
