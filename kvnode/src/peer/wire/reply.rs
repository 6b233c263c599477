//! Encodes and decodes [`PeerReply`].
//!
//! Tags are never reused, even after a reply is removed.

use bytes::{BufMut as _, Bytes, BytesMut};
use protocol::id::{EpochNumber, NodeName};
use protocol::key::Key;
use protocol::record::Record;
use protocol::register::{OfferVerdict, ReplicaRefusal, ReplicaReply};
use protocol::stamp::Stamp;

use super::changes::{decode_confirmed_page, decode_page, put_confirmed_page, put_page};
use super::digests::{decode_digests, put_digests};
use super::proposal::{decode_accepted, decode_ballot, put_accepted, put_ballot};
use super::record::{
    MIN_KEY_BYTES, MIN_RECORD_BYTES, decode_key, decode_name, decode_optional_record, decode_record, decode_stamp,
    decode_version, put_key, put_name, put_optional_record, put_record, put_stamp, put_version,
};
use super::summary::{decode_summary, put_summary};
use super::{Malformed, Reader, TooLarge, decode_all, put_bounded_count};
use crate::peer::{FailureKind, ForwardReply, MAX_SHARED_REQUESTS, OperationFailure, PeerReply};

const RECORD: u8 = 1;
const VERSION: u8 = 2;
const WRITTEN: u8 = 3;
const REGISTER_REFUSED: u8 = 4;
const FORWARD_GOT: u8 = 5;
const FORWARD_WROTE: u8 = 6;
const FORWARD_FAILED: u8 = 7;
const WRITTEN_MANY: u8 = 8;
const SCANNED: u8 = 9;
const GOSSIP_EXCHANGE: u8 = 10;
const EPOCH: u8 = 11;
const RING_COMMIT: u8 = 12;
const REFUSED: u8 = 13;
const PROMISED: u8 = 14;
const ACCEPTED: u8 = 15;
const OUTBID: u8 = 16;
// 17 is retired.
const CHANGES: u8 = 18;
const DIGESTS: u8 = 19;
const PACE: u8 = 20;
const REPORT: u8 = 21;
const UPDATE: u8 = 22;
const MANY: u8 = 32;
const CONFIRMED_CHANGES: u8 = 23;
const OFFERED: u8 = 24;
const NOTED: u8 = 25;
const TOKENS: u8 = 27;
const RELAY: u8 = 29;
const SUMMARY: u8 = 33;
/// The tag of an omitted reply inside [`MANY`].
const LEFT_OUT: u8 = 0;

/// The shortest reply is only a tag.
const MIN_REPLY_BYTES: usize = 1;
/// Room for the lengths, stamp, expiry and content type of a typical scanned record.
const ITEM_OVERHEAD_BYTES: usize = 96;

fn failure_number(kind: FailureKind) -> u8 {
    match kind {
        FailureKind::QuorumUnavailable => 1,
        FailureKind::Deadline => 2,
        // `WrongClock` is never sent between nodes, so it needs no number of its own.
        FailureKind::Overloaded | FailureKind::WrongClock => 3,
        FailureKind::DiskFull => 4,
        FailureKind::StoreFailed => 5,
        FailureKind::NoRing => 6,
        FailureKind::NotReplica => 7,
    }
}

fn failure_kind(number: u8) -> Option<FailureKind> {
    Some(match number {
        1 => FailureKind::QuorumUnavailable,
        2 => FailureKind::Deadline,
        3 => FailureKind::Overloaded,
        4 => FailureKind::DiskFull,
        5 => FailureKind::StoreFailed,
        6 => FailureKind::NoRing,
        7 => FailureKind::NotReplica,
        // 8 is retired, and must not be used again.
        _ => return None,
    })
}

/// Appends a reply. On error `out` holds a partial message, which the caller must truncate.
pub(crate) fn encode_reply(out: &mut BytesMut, reply: &PeerReply) -> Result<(), TooLarge> {
    match reply {
        PeerReply::Register(reply) => return put_replica_reply(out, reply),
        PeerReply::Many(replies) => return put_reply_batch(out, replies),
        PeerReply::Forward(reply) => return put_forward(out, reply),
        PeerReply::Scanned { items, more } => return put_scan_reply(out, items, *more),
        PeerReply::Summary(summary) => {
            out.put_u8(SUMMARY);
            return put_summary(out, summary);
        }
        PeerReply::Changes(page) => {
            out.put_u8(CHANGES);
            return put_page(out, page);
        }
        PeerReply::ConfirmedChanges(page) => {
            out.put_u8(CONFIRMED_CHANGES);
            return put_confirmed_page(out, page);
        }
        PeerReply::Digests(digests) => {
            out.put_u8(DIGESTS);
            return put_digests(out, digests);
        }
        PeerReply::Pace(pause_factor) => out.put_slice(&[PACE, *pause_factor]),
        PeerReply::WrittenMany => out.put_u8(WRITTEN_MANY),
        PeerReply::Noted => out.put_u8(NOTED),
        PeerReply::GossipExchange(body) => put_opaque(out, GOSSIP_EXCHANGE, body),
        PeerReply::Report(body) => put_opaque(out, REPORT, body),
        PeerReply::Update(body) => put_opaque(out, UPDATE, body),
        PeerReply::Tokens(body) => put_opaque(out, TOKENS, body),
        PeerReply::Relay(body) => put_opaque(out, RELAY, body),
        PeerReply::Epoch(body) => put_opaque(out, EPOCH, body),
        PeerReply::RingCommit(body) => put_opaque(out, RING_COMMIT, body),
        PeerReply::Refused(refusal) => {
            out.put_u8(REFUSED);
            put_refusal(out, *refusal);
        }
    }
    Ok(())
}

/// Decodes a reply, and rejects trailing bytes.
pub(crate) fn decode_reply(body: Bytes) -> Result<PeerReply, Malformed> {
    decode_all(body, |reader| match reader.u8("reply tag")? {
        MANY => decode_reply_batch(reader),
        FORWARD_GOT => decode_optional_record(reader).map(|record| PeerReply::Forward(ForwardReply::Got(record))),
        FORWARD_WROTE => decode_write_reply(reader).map(PeerReply::Forward),
        FORWARD_FAILED => decode_failure(reader).map(|failure| PeerReply::Forward(ForwardReply::Failed(failure))),
        WRITTEN_MANY => Ok(PeerReply::WrittenMany),
        NOTED => Ok(PeerReply::Noted),
        SCANNED => decode_scan_reply(reader),
        SUMMARY => decode_summary(reader).map(PeerReply::Summary),
        CHANGES => decode_page(reader).map(PeerReply::Changes),
        CONFIRMED_CHANGES => decode_confirmed_page(reader).map(PeerReply::ConfirmedChanges),
        DIGESTS => decode_digests(reader).map(PeerReply::Digests),
        PACE => reader.u8("pause factor").map(PeerReply::Pace),
        GOSSIP_EXCHANGE => Ok(PeerReply::GossipExchange(reader.rest())),
        REPORT => Ok(PeerReply::Report(reader.rest())),
        UPDATE => Ok(PeerReply::Update(reader.rest())),
        TOKENS => Ok(PeerReply::Tokens(reader.rest())),
        RELAY => Ok(PeerReply::Relay(reader.rest())),
        EPOCH => Ok(PeerReply::Epoch(reader.rest())),
        RING_COMMIT => Ok(PeerReply::RingCommit(reader.rest())),
        REFUSED => decode_refusal(reader).map(PeerReply::Refused),
        tag => decode_replica_reply(reader, tag).map(PeerReply::Register),
    })
}

fn decode_replica_reply(reader: &mut Reader, tag: u8) -> Result<ReplicaReply, Malformed> {
    match tag {
        RECORD => decode_optional_record(reader).map(ReplicaReply::Record),
        VERSION => decode_version(reader).map(ReplicaReply::Version),
        WRITTEN => Ok(ReplicaReply::Written),
        OFFERED => Ok(ReplicaReply::Offered { verdict: decode_verdict(reader)?, previous: decode_version(reader)? }),
        REGISTER_REFUSED => decode_refusal(reader).map(ReplicaReply::Refused),
        PROMISED => Ok(ReplicaReply::Promised {
            newest: decode_version(reader)?,
            accepted: decode_accepted(reader)?.map(Box::new),
        }),
        ACCEPTED => Ok(ReplicaReply::Accepted),
        OUTBID => decode_ballot(reader).map(|promised| ReplicaReply::Outbid { promised }),
        _ => Err(Malformed { what: "reply tag" }),
    }
}

/// Appends the replies to a batch of requests. `None` stands for a value that did not fit in the message.
fn put_reply_batch(out: &mut BytesMut, replies: &[Option<ReplicaReply>]) -> Result<(), TooLarge> {
    out.put_u8(MANY);
    put_bounded_count(out, replies.len(), MAX_SHARED_REQUESTS, "list of replies")?;
    for reply in replies {
        match reply {
            Some(reply) => put_replica_reply(out, reply)?,
            None => out.put_u8(LEFT_OUT),
        }
    }
    Ok(())
}

fn decode_reply_batch(reader: &mut Reader) -> Result<PeerReply, Malformed> {
    let what = "list of replies";
    let count = usize::from(reader.u16(what)?);
    if count > MAX_SHARED_REQUESTS {
        return Err(Malformed { what });
    }
    let reply = |reader: &mut Reader| match reader.u8("reply tag")? {
        LEFT_OUT => Ok(None),
        tag => decode_replica_reply(reader, tag).map(Some),
    };
    reader.items(count, MIN_REPLY_BYTES, what, reply).map(PeerReply::Many)
}

fn put_opaque(out: &mut BytesMut, tag: u8, body: &[u8]) {
    out.put_u8(tag);
    out.put_slice(body);
}

fn put_replica_reply(out: &mut BytesMut, reply: &ReplicaReply) -> Result<(), TooLarge> {
    match reply {
        ReplicaReply::Record(record) => {
            out.put_u8(RECORD);
            return put_optional_record(out, record.as_ref());
        }
        ReplicaReply::Version(version) => {
            out.put_u8(VERSION);
            put_version(out, *version);
        }
        ReplicaReply::Written => out.put_u8(WRITTEN),
        ReplicaReply::Offered { verdict, previous } => {
            out.put_slice(&[OFFERED, verdict_number(*verdict)]);
            put_version(out, *previous);
        }
        ReplicaReply::Promised { newest, accepted } => {
            out.put_u8(PROMISED);
            put_version(out, *newest);
            return put_accepted(out, accepted.as_deref());
        }
        ReplicaReply::Accepted => out.put_u8(ACCEPTED),
        ReplicaReply::Outbid { promised } => {
            out.put_u8(OUTBID);
            put_ballot(out, *promised);
        }
        ReplicaReply::Refused(refusal) => {
            out.put_u8(REGISTER_REFUSED);
            put_refusal(out, *refusal);
        }
    }
    Ok(())
}

fn verdict_number(verdict: OfferVerdict) -> u8 {
    match verdict {
        OfferVerdict::Stored => 1,
        OfferVerdict::StoredInOldEpoch => 2,
        OfferVerdict::Superseded => 3,
    }
}

fn decode_verdict(reader: &mut Reader) -> Result<OfferVerdict, Malformed> {
    let what = "verdict";
    match reader.u8(what)? {
        1 => Ok(OfferVerdict::Stored),
        2 => Ok(OfferVerdict::StoredInOldEpoch),
        3 => Ok(OfferVerdict::Superseded),
        _ => Err(Malformed { what }),
    }
}

/// Appends a refusal's wire code, which must match [`decode_refusal`].
fn put_refusal(out: &mut BytesMut, refusal: ReplicaRefusal) {
    match refusal {
        ReplicaRefusal::WrongEpoch { current } => {
            out.put_u8(1);
            out.put_u64(current.0);
        }
        ReplicaRefusal::NotReplica => out.put_u8(2),
        ReplicaRefusal::Overloaded => out.put_u8(3),
        ReplicaRefusal::DiskFull => out.put_u8(4),
        ReplicaRefusal::StoreFailed => out.put_u8(5),
        ReplicaRefusal::Expired => out.put_u8(6),
        ReplicaRefusal::Rebuilding => out.put_u8(7),
    }
}

fn decode_refusal(reader: &mut Reader) -> Result<ReplicaRefusal, Malformed> {
    let what = "refusal";
    match reader.u8(what)? {
        1 => Ok(ReplicaRefusal::WrongEpoch { current: EpochNumber(reader.u64(what)?) }),
        2 => Ok(ReplicaRefusal::NotReplica),
        3 => Ok(ReplicaRefusal::Overloaded),
        4 => Ok(ReplicaRefusal::DiskFull),
        5 => Ok(ReplicaRefusal::StoreFailed),
        6 => Ok(ReplicaRefusal::Expired),
        7 => Ok(ReplicaRefusal::Rebuilding),
        _ => Err(Malformed { what }),
    }
}

fn put_forward(out: &mut BytesMut, reply: &ForwardReply) -> Result<(), TooLarge> {
    match reply {
        ForwardReply::Got(record) => {
            out.put_u8(FORWARD_GOT);
            put_optional_record(out, record.as_ref())
        }
        ForwardReply::Wrote { stamp, replaced, acked } => put_write_reply(out, *stamp, *replaced, acked),
        ForwardReply::Failed(failure) => {
            let number = failure_number(failure.kind);
            let may_be_applied = u8::from(failure.may_be_applied);
            out.put_slice(&[FORWARD_FAILED, number, may_be_applied, failure.required, failure.received]);
            Ok(())
        }
    }
}

fn put_write_reply(out: &mut BytesMut, stamp: Stamp, replaced: bool, acked: &[NodeName]) -> Result<(), TooLarge> {
    out.put_u8(FORWARD_WROTE);
    put_stamp(out, stamp);
    out.put_u8(u8::from(replaced));
    out.put_u8(u8::try_from(acked.len()).map_err(|_| TooLarge { what: "list of replicas" })?);
    acked.iter().try_for_each(|name| put_name(out, name))
}

fn decode_write_reply(reader: &mut Reader) -> Result<ForwardReply, Malformed> {
    let what = "list of replicas";
    let stamp = decode_stamp(reader)?;
    let replaced = reader.bool("replaced-value flag")?;
    let count = usize::from(reader.u8(what)?);
    Ok(ForwardReply::Wrote { stamp, replaced, acked: reader.items(count, 2, what, decode_name)? })
}

fn decode_failure(reader: &mut Reader) -> Result<OperationFailure, Malformed> {
    let what = "failure";
    Ok(OperationFailure {
        kind: failure_kind(reader.u8(what)?).ok_or(Malformed { what })?,
        may_be_applied: reader.bool(what)?,
        required: reader.u8(what)?,
        received: reader.u8(what)?,
    })
}

fn put_scan_reply(out: &mut BytesMut, items: &[(Key, Record)], more: bool) -> Result<(), TooLarge> {
    // The space is reserved at once, because growing step by step would copy a large page twice.
    let item_sizes =
        items.iter().map(|(key, record)| key.as_bytes().len() + record.value_bytes() + ITEM_OVERHEAD_BYTES);
    out.reserve(item_sizes.sum());
    out.put_u8(SCANNED);
    out.put_u8(u8::from(more));
    out.put_u32(u32::try_from(items.len()).map_err(|_| TooLarge { what: "list of items" })?);
    items.iter().try_for_each(|(key, record)| {
        put_key(out, key)?;
        put_record(out, record)
    })
}

fn decode_scan_reply(reader: &mut Reader) -> Result<PeerReply, Malformed> {
    let what = "list of items";
    let more = reader.bool("more-items flag")?;
    let count = usize::try_from(reader.u32(what)?).map_err(|_| Malformed { what })?;
    let items = reader.items(count, MIN_KEY_BYTES + MIN_RECORD_BYTES, what, |reader| {
        Ok((decode_key(reader)?, decode_record(reader)?))
    })?;
    Ok(PeerReply::Scanned { items, more })
}
