//! Encodes the bodies of `PeerRequest::Update` and `PeerReply::Update`.
//!
//! `protocol::register::update` defines their meaning.

use bytes::{BufMut as _, Bytes, BytesMut};
use protocol::id::{EpochNumber, NodeName};
use protocol::key::Key;
use protocol::quorum::Consistency;
use protocol::record::Content;
use protocol::register::cas::CasWrite;
use protocol::register::history::{EvictedResults, HistoryEntry};
use protocol::register::result_cache::{CachedResults, ResultQuery};
use protocol::register::retries::{IssueTime, Issuer};
use protocol::register::update::{AtomicUpdate, UpdateEffect, UpdateId, UpdateResult};

use super::proposal::{decode_change, decode_condition, decode_content, put_change, put_condition, put_content};
use super::record::{decode_key, decode_name, decode_optional_value, put_key, put_name, put_value};
use super::{Malformed, Reader, TooLarge, decode_all};

const RUN: u8 = 1;
const DONE: u8 = 2;
const LEARN: u8 = 3;
const RECALL: u8 = 4;
const RECALLED: u8 = 5;
// Each of these has the fields of one of the above, followed by its own.
const TIMED_RUN: u8 = 6;
const CONTENDED_DONE: u8 = 7;
const MARKED_LEARN: u8 = 8;
const MARKED_RECALLED: u8 = 9;

const CHANGE: u8 = 1;
const INCREMENT: u8 = 2;
const RENEW: u8 = 3;
const REPLACE: u8 = 4;
const WRITE: u8 = 5;

// The encoded sizes of list items.
const MIN_NAME_BYTES: usize = 2;
const SLOT_BYTES: usize = 16;
const PAIR_BYTES: usize = 16;
const MARK_BYTES: usize = 12;

/// A write that goes through its key's queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum QueuedWrite {
    /// A conditional write.
    Change(CasWrite),
    Update(AtomicUpdate),
}

impl QueuedWrite {
    pub(crate) fn issued(&self) -> Option<IssueTime> {
        match self {
            Self::Change(change) => change.issued,
            Self::Update(update) => update.issued,
        }
    }

    /// Returns what a put or a delete writes; `None` for other updates.
    pub(crate) fn content(&self) -> Option<&Content> {
        match self {
            Self::Change(CasWrite { content, .. })
            | Self::Update(AtomicUpdate { effect: UpdateEffect::Write(content), .. }) => Some(content),
            Self::Update(_) => None,
        }
    }

    pub(crate) fn set_issued(&mut self, issued: Option<IssueTime>) {
        match self {
            Self::Change(change) => change.issued = issued,
            Self::Update(update) => update.issued = issued,
        }
    }
}

/// A write that is forwarded to the replica that owns its key's queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ForwardedWrite {
    /// The deadline, in microseconds of the sender's wall clock.
    pub until: u64,
    /// The epoch under which the replica was chosen.
    pub epoch: EpochNumber,
    pub key: Key,
    /// The write's consistency level: quorum or all.
    pub consistency: Consistency,
    pub work: QueuedWrite,
}

/// A request or a reply about atomic updates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum UpdateMessage {
    /// Asks the replica to coordinate a write.
    Run(ForwardedWrite),
    /// To `Run`: the result, and the replicas that hold it.
    Done(UpdateResult, Vec<NodeName>),
    /// Adds evicted results to the replica's result cache.
    Learn(EvictedResults),
    /// Queries the replica's result cache.
    Recall(ResultQuery),
    /// The cached results, in reply to `Recall`.
    Recalled(CachedResults),
    /// Like `Done`, and the key has recently had work from several nodes.
    ContendedDone(UpdateResult, Vec<NodeName>),
}

impl UpdateMessage {
    /// Encodes the message. The `TIMED_` and `MARKED_` tags announce appended fields, which hold the times at which
    /// requests were issued. Without those fields, a message keeps its older tag and layout.
    pub(crate) fn encode(&self) -> Result<Bytes, TooLarge> {
        let mut bytes = BytesMut::with_capacity(128);
        let out = &mut bytes;

        match self {
            Self::Run(run) => {
                out.put_u8(if run.work.issued().is_some() { TIMED_RUN } else { RUN });
                put_pair(out, (run.until, run.epoch.0));
                out.put_u8(u8::from(run.consistency == Consistency::All));
                put_key(out, &run.key)?;
                put_queued_write(out, &run.work)?;
                put_retry_fields(out, &run.work);
            }
            Self::Done(verdict, acked) | Self::ContendedDone(verdict, acked) => {
                out.put_u8(if matches!(self, Self::Done(..)) { DONE } else { CONTENDED_DONE });
                verdict.encode(out);
                put_count(out, acked.len())?;
                acked.iter().try_for_each(|name| put_name(out, name))?;
            }
            Self::Learn(evicted) => put_evicted_results(out, evicted)?,
            Self::Recall(query) => put_result_query(out, query)?,
            Self::Recalled(cached) => put_cached_results(out, cached)?,
        }

        Ok(bytes.freeze())
    }

    /// Decodes a message, and rejects trailing bytes. A `TIMED_` or `MARKED_` message has the layout of the plain one,
    /// followed by the times at which requests were issued.
    pub(crate) fn decode(body: Bytes) -> Result<Self, Malformed> {
        let what = "update message";
        decode_all(body, |reader| match reader.u8(what)? {
            tag @ (RUN | TIMED_RUN) => {
                let (until, epoch) = decode_pair(reader)?;
                let consistency = if reader.bool(what)? { Consistency::All } else { Consistency::Quorum };
                let key = decode_key(reader)?;
                let mut work = decode_queued_write(reader)?;
                if tag == TIMED_RUN {
                    read_retry_fields(reader, &mut work)?;
                }
                Ok(Self::Run(ForwardedWrite { until, epoch: EpochNumber(epoch), key, consistency, work }))
            }
            tag @ (DONE | CONTENDED_DONE) => {
                let result_bytes = reader.take(UpdateResult::BYTES, what)?;
                let verdict = UpdateResult::decode(&mut &result_bytes[..]).ok_or(Malformed { what })?;
                let acked = decode_list(reader, MIN_NAME_BYTES, decode_name)?;
                Ok(if tag == DONE { Self::Done(verdict, acked) } else { Self::ContendedDone(verdict, acked) })
            }
            tag @ (LEARN | MARKED_LEARN) => decode_evicted_results(reader, tag).map(Self::Learn),
            RECALL => decode_result_query(reader).map(Self::Recall),
            tag @ (RECALLED | MARKED_RECALLED) => decode_cached_results(reader, tag).map(Self::Recalled),
            _ => Err(Malformed { what }),
        })
    }
}

fn put_evicted_results(out: &mut BytesMut, evicted: &EvictedResults) -> Result<(), TooLarge> {
    let EvictedResults { lineage: history_id, covers: serial_range, entries, mark: highest_issue_time } = evicted;
    out.put_u8(if highest_issue_time.is_some() { MARKED_LEARN } else { LEARN });
    out.put_u64(*history_id);
    put_pair(out, *serial_range);
    put_entries(out, entries)?;
    if let Some(time) = highest_issue_time {
        out.put_u32(*time);
    }
    Ok(())
}

fn decode_evicted_results(reader: &mut Reader, tag: u8) -> Result<EvictedResults, Malformed> {
    let what = "update message";
    let history_id = reader.u64(what)?;
    let serial_range = decode_pair(reader)?;
    let entries = decode_entries(reader)?;
    let highest_issue_time = if tag == MARKED_LEARN { Some(reader.u32(what)?) } else { None };
    Ok(EvictedResults { lineage: history_id, covers: serial_range, entries, mark: highest_issue_time })
}

fn put_result_query(out: &mut BytesMut, query: &ResultQuery) -> Result<(), TooLarge> {
    out.put_u8(RECALL);
    out.put_u64(query.lineage);
    put_pair(out, query.range);
    put_count(out, query.slots.len())?;
    query.slots.iter().for_each(|slot| out.put_u128(*slot));
    Ok(())
}

fn decode_result_query(reader: &mut Reader) -> Result<ResultQuery, Malformed> {
    let what = "update message";
    let history_id = reader.u64(what)?;
    let range = decode_pair(reader)?;
    let slots = decode_list(reader, SLOT_BYTES, |reader| reader.u128(what))?;
    Ok(ResultQuery { lineage: history_id, range, slots })
}

fn put_cached_results(out: &mut BytesMut, cached: &CachedResults) -> Result<(), TooLarge> {
    let CachedResults { covered: serial_ranges, entries, marks: issue_times, dropped: _ } = cached;
    out.put_u8(if issue_times.is_empty() { RECALLED } else { MARKED_RECALLED });
    put_count(out, serial_ranges.len())?;
    for range in serial_ranges {
        put_pair(out, *range);
    }
    put_entries(out, entries)?;

    // The older `RECALLED` layout ends here, without even a count.
    if issue_times.is_empty() {
        return Ok(());
    }
    put_count(out, issue_times.len())?;
    for (serial, time) in issue_times {
        out.put_u64(*serial);
        out.put_u32(*time);
    }
    Ok(())
}

fn decode_cached_results(reader: &mut Reader, tag: u8) -> Result<CachedResults, Malformed> {
    let what = "update message";
    let serial_ranges = decode_list(reader, PAIR_BYTES, decode_pair)?;
    let entries = decode_entries(reader)?;
    let decode_serial_and_time = |reader: &mut Reader| Ok((reader.u64(what)?, reader.u32(what)?));
    let issue_times =
        if tag == MARKED_RECALLED { decode_list(reader, MARK_BYTES, decode_serial_and_time)? } else { Vec::new() };
    Ok(CachedResults { covered: serial_ranges, entries, marks: issue_times, ..CachedResults::default() })
}

fn put_queued_write(out: &mut BytesMut, work: &QueuedWrite) -> Result<(), TooLarge> {
    let update = match work {
        QueuedWrite::Update(update) => update,
        QueuedWrite::Change(change) => {
            out.put_u8(CHANGE);
            return put_change(out, change);
        }
    };

    match &update.effect {
        UpdateEffect::Increment(by) => {
            out.put_u8(INCREMENT);
            out.put_i64(*by);
        }
        UpdateEffect::Renew => out.put_u8(RENEW),
        UpdateEffect::Replace(value) => {
            out.put_u8(REPLACE);
            put_value(out, value)?;
        }
        UpdateEffect::Write(content) => {
            out.put_u8(WRITE);
            put_content(out, content)?;
        }
    }

    // Zero stands for no expiry.
    out.put_u64(update.expires_at.unwrap_or(0));
    put_update_id(out, update.name);
    out.put_u8(u8::from(update.condition.is_some()));
    update.condition.as_ref().map_or(Ok(()), |condition| put_condition(out, condition))
}

fn decode_queued_write(reader: &mut Reader) -> Result<QueuedWrite, Malformed> {
    let what = "update";
    let effect = match reader.u8(what)? {
        CHANGE => return decode_change(reader).map(QueuedWrite::Change),
        INCREMENT => UpdateEffect::Increment(i64::from_be_bytes(reader.array(what)?)),
        RENEW => UpdateEffect::Renew,
        WRITE => UpdateEffect::Write(decode_content(reader)?),
        REPLACE => UpdateEffect::Replace(decode_optional_value(reader)?.ok_or(Malformed { what })?),
        _ => return Err(Malformed { what }),
    };
    let expires_at = match reader.u64(what)? {
        0 => None,
        micros => Some(micros),
    };
    let idempotency_key = decode_update_id(reader)?;
    let condition = if reader.bool(what)? { Some(decode_condition(reader)?) } else { None };
    // The issue time comes later in the message, and `read_retry_fields` fills it in.
    Ok(QueuedWrite::Update(AtomicUpdate { name: idempotency_key, issued: None, condition, effect, expires_at }))
}

/// Appends the fields by which a retry is recognized: the issue time and, for a conditional write, its session.
/// A write without an issue time keeps the older layout, which has neither.
fn put_retry_fields(out: &mut BytesMut, work: &QueuedWrite) {
    let Some(issued) = work.issued() else { return };
    out.put_u32(issued.seconds);
    out.put_u8(issued.issuer as u8);
    if let QueuedWrite::Change(change) = work {
        put_update_id(out, change.session);
    }
}

/// Completes a decoded write with the fields that follow it: its issue time and, if it is conditional, its session.
fn read_retry_fields(reader: &mut Reader, work: &mut QueuedWrite) -> Result<(), Malformed> {
    let what = "issue time";
    let seconds = reader.u32(what)?;
    let code = reader.u8(what)?;
    let issuer = Issuer::ALL.into_iter().find(|issuer| *issuer as u8 == code).ok_or(Malformed { what })?;
    work.set_issued(Some(IssueTime { seconds, issuer }));
    if let QueuedWrite::Change(change) = work {
        change.session = decode_update_id(reader)?;
    }
    Ok(())
}

fn put_update_id(out: &mut BytesMut, name: Option<UpdateId>) {
    out.put_u8(u8::from(name.is_some()));
    if let Some(name) = name {
        out.put_u128(name.slot);
        out.put_u64(name.sequence);
    }
}

fn decode_update_id(reader: &mut Reader) -> Result<Option<UpdateId>, Malformed> {
    let what = "idempotency key";
    if !reader.bool(what)? {
        return Ok(None);
    }
    Ok(Some(UpdateId { slot: reader.u128(what)?, sequence: reader.u64(what)? }))
}

fn put_pair(out: &mut BytesMut, (first, second): (u64, u64)) {
    out.put_u64(first);
    out.put_u64(second);
}

fn decode_pair(reader: &mut Reader) -> Result<(u64, u64), Malformed> {
    Ok((reader.u64("number")?, reader.u64("number")?))
}

fn put_count(out: &mut BytesMut, count: usize) -> Result<(), TooLarge> {
    out.put_u16(u16::try_from(count).map_err(|_| TooLarge { what: "list" })?);
    Ok(())
}

fn decode_list<T>(
    reader: &mut Reader,
    min_item_bytes: usize,
    decode_item: impl FnMut(&mut Reader) -> Result<T, Malformed>,
) -> Result<Vec<T>, Malformed> {
    let count = usize::from(reader.u16("list")?);
    reader.items(count, min_item_bytes, "list", decode_item)
}

fn put_entries(out: &mut BytesMut, entries: &[HistoryEntry]) -> Result<(), TooLarge> {
    put_count(out, entries.len())?;
    entries.iter().for_each(|entry| entry.encode(out));
    Ok(())
}

fn decode_entries(reader: &mut Reader) -> Result<Vec<HistoryEntry>, Malformed> {
    let what = "result of an update";
    decode_list(reader, HistoryEntry::BYTES, |reader| {
        HistoryEntry::decode(&mut &reader.take(HistoryEntry::BYTES, what)?[..]).ok_or(Malformed { what })
    })
}

#[cfg(test)]
mod tests {
    use protocol::record::Value;
    use protocol::register::acceptor::OperationId;
    use protocol::register::cas::{CasCondition, PriorAttempt};
    use protocol::register::update::UpdateStatus;
    use protocol::stamp::Stamp;

    use super::*;

    fn samples() -> [UpdateMessage; 9] {
        let (name, verdict) =
            (UpdateId { slot: 1, sequence: 2 }, UpdateResult::of(UpdateStatus::Overflow, Stamp::ZERO));
        let entries = vec![HistoryEntry {
            name,
            serial: 3,
            seconds: 4,
            verdict,
            digest: protocol::register::fingerprint::RequestDigest::UNKNOWN,
        }];
        let run = |effect| {
            let update = AtomicUpdate {
                name: Some(name),
                issued: None,
                condition: Some(CasCondition::Present),
                effect,
                expires_at: Some(5),
            };
            let (key, work) = (Key::parse("k").expect("a key"), QueuedWrite::Update(update));
            UpdateMessage::Run(ForwardedWrite {
                until: 6,
                epoch: EpochNumber(7),
                key,
                consistency: Consistency::All,
                work,
            })
        };
        [
            run(UpdateEffect::Increment(-1)),
            run(UpdateEffect::Renew),
            run(UpdateEffect::Replace(Value { bytes: "v".into(), content_type: None, expires_at: None })),
            UpdateMessage::Done(verdict, vec!["a1".parse().expect("a name")]),
            UpdateMessage::Learn(EvictedResults { lineage: 8, covers: (1, 3), entries: entries.clone(), mark: None }),
            UpdateMessage::Recall(ResultQuery { lineage: 8, range: (1, 3), slots: vec![1] }),
            UpdateMessage::Recalled(CachedResults { covered: vec![(1, 3)], entries, ..CachedResults::default() }),
            run(UpdateEffect::Write(Content::Value(Value { bytes: "v".into(), content_type: None, expires_at: None }))),
            run(UpdateEffect::Write(Content::Tombstone)),
        ]
    }

    #[test]
    fn the_bytes_of_each_message_are_stable() {
        let lines = samples().map(|message| hex::encode(message.encode().expect("small")));
        insta::assert_snapshot!(lines.join("\n"), @r"
        01000000000000000600000000000000070100016b02ffffffffffffffff0000000000000005010000000000000000000000000000000100000000000000020102
        01000000000000000600000000000000070100016b030000000000000005010000000000000000000000000000000100000000000000020102
        01000000000000000600000000000000070100016b040100000001760000000000000005010000000000000000000000000000000100000000000000020102
        0206000000000000000000000000000000000000000000000000000000000000000000000000000001026131
        0300000000000000080000000000000001000000000000000300010000000000000000000000000000000100000000000000020000000000000003000000040600000000000000000000000000000000000000000000000000000000000000000000000000
        04000000000000000800000000000000010000000000000003000100000000000000000000000000000001
        0500010000000000000001000000000000000300010000000000000000000000000000000100000000000000020000000000000003000000040600000000000000000000000000000000000000000000000000000000000000000000000000
        01000000000000000600000000000000070100016b050100000001760000000000000005010000000000000000000000000000000100000000000000020102
        01000000000000000600000000000000070100016b05000000000000000005010000000000000000000000000000000100000000000000020102
        ");
    }

    #[test]
    fn messages_round_trip_and_reject_truncation() {
        for message in samples() {
            let bytes = message.encode().expect("small");
            assert!((0..bytes.len()).all(|length| UpdateMessage::decode(bytes.slice(..length)).is_err()));
            assert_eq!(UpdateMessage::decode(bytes), Ok(message));
        }
    }

    #[test]
    fn wire_5_messages_append_their_fields_to_those_of_wire_4() {
        let issued = Some(IssueTime { seconds: 9, issuer: Issuer::NodeRetry });
        let [
            UpdateMessage::Run(run),
            _,
            _,
            UpdateMessage::Done(verdict, acked),
            UpdateMessage::Learn(news),
            _,
            UpdateMessage::Recalled(recalled),
            ..,
        ] = samples()
        else {
            panic!("the samples changed");
        };
        let change = CasWrite {
            id: OperationId(1),
            earlier: PriorAttempt::Perhaps,
            condition: CasCondition::Absent,
            content: Content::Tombstone,
            issued: None,
            session: None,
        };
        let timed_change = CasWrite { issued, session: Some(UpdateId { slot: 2, sequence: 3 }), ..change.clone() };
        let mut timed_update = run.work.clone();
        timed_update.set_issued(issued);
        let with = |work| UpdateMessage::Run(ForwardedWrite { work, ..run.clone() });
        for (old, new, tag, suffix) in [
            (with(run.work.clone()), with(timed_update), "06", "0000000904"),
            (
                with(QueuedWrite::Change(change)),
                with(QueuedWrite::Change(timed_change)),
                "06",
                "000000090401000000000000000000000000000000020000000000000003",
            ),
            (UpdateMessage::Done(verdict, acked.clone()), UpdateMessage::ContendedDone(verdict, acked), "07", ""),
            (
                UpdateMessage::Learn(news.clone()),
                UpdateMessage::Learn(EvictedResults { mark: Some(9), ..news }),
                "08",
                "00000009",
            ),
            (
                UpdateMessage::Recalled(recalled.clone()),
                UpdateMessage::Recalled(CachedResults { marks: vec![(1, 9)], ..recalled }),
                "09",
                "0001000000000000000100000009",
            ),
        ] {
            let (old, bytes) = (old.encode().expect("small"), new.encode().expect("small"));
            assert_eq!(hex::encode(&bytes), format!("{tag}{}{suffix}", hex::encode(&old[1..])));
            assert_eq!(UpdateMessage::decode(bytes), Ok(new));
        }
    }
}
