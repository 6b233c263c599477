//! Encodes and decodes [`PeerRequest`].
//!
//! Tags are never reused, even after a request is removed. 14 is retired.

use bytes::{BufMut as _, Bytes, BytesMut};
use protocol::id::{EpochNumber, PartitionId};
use protocol::key::Key;
use protocol::quorum::Consistency;
use protocol::record::Record;
use protocol::register::ReplicaRequest;
use protocol::stamp::Stamp;

use super::changes::{decode_feed_start, decode_filter, put_feed_start, put_filter};
use super::digests::{decode_roots, put_roots};
use super::proposal::{decode_ballot, decode_proposal, put_ballot, put_proposal};
use super::record::{
    MIN_KEY_BYTES, MIN_RECORD_BYTES, STAMP_BYTES, decode_key, decode_optional_value, decode_record, decode_stamp,
    put_key, put_optional_value, put_record, put_stamp,
};
use super::{Malformed, Reader, TooLarge, decode_all, put_bounded_count, put_u16_length};
use crate::peer::{
    ForwardedOperation, MAX_SETTLED_PUTS, MAX_SHARED_REQUESTS, MAX_WRITE_MANY, PeerRequest, ScanRequest,
};

const READ: u8 = 1;
const READ_VERSION: u8 = 2;
const LATEST_VERSION: u8 = 3;
const WRITE: u8 = 4;
const FORWARD_GET: u8 = 5;
const FORWARD_WRITE: u8 = 6;
const WRITE_MANY: u8 = 7;
const SCAN: u8 = 8;
const GOSSIP_EXCHANGE: u8 = 9;
const FETCH_EPOCH: u8 = 10;
const RING_COMMIT: u8 = 11;
const PREPARE: u8 = 12;
const ACCEPT: u8 = 13;
const FORWARD_UNTIL: u8 = 15;
const SCAN_VOTES: u8 = 16;
const CHANGES: u8 = 17;
const DIGESTS: u8 = 18;
const PACE: u8 = 19;
const REPORT: u8 = 20;
const UPDATE: u8 = 21;
const MANY: u8 = 31;
const DECIDE: u8 = 22;
const CONFIRMED_CHANGES: u8 = 23;
const PUT: u8 = 24;
const OFFER: u8 = 25;
const SETTLED_PUTS: u8 = 26;
const TOKENS: u8 = 27;
const RELAY: u8 = 29;
const REPORT_CHANGED: u8 = 30;

const PARTITION_BYTES: usize = 2;

/// Appends a request. On error `out` holds a partial message, which the caller must truncate.
pub(crate) fn encode_request(out: &mut BytesMut, request: &PeerRequest) -> Result<(), TooLarge> {
    match request {
        PeerRequest::Register { epoch, request } => put_replica_request(out, *epoch, request),
        PeerRequest::Many(requests) => put_request_batch(out, requests),
        PeerRequest::ForwardUntil { until, epoch, operation } => {
            out.put_u8(FORWARD_UNTIL);
            out.put_u64(*until);
            put_forward(out, *epoch, operation)
        }
        PeerRequest::WriteMany { epoch, records } => put_write_many(out, *epoch, records),
        PeerRequest::SettledPuts(stamps) => put_settled_puts(out, stamps),
        PeerRequest::Scan(scan) => put_scan(out, SCAN, scan),
        PeerRequest::ScanVotes(scan) => put_scan(out, SCAN_VOTES, scan),
        PeerRequest::ConfirmedChanges { since, wait_millis, filter } => {
            out.put_u8(CONFIRMED_CHANGES);
            put_feed_start(out, *since);
            out.put_u32(*wait_millis);
            put_filter(out, filter)
        }
        PeerRequest::Changes { since, wait_millis } => {
            out.put_u8(CHANGES);
            put_feed_start(out, *since);
            out.put_u32(*wait_millis);
            Ok(())
        }
        PeerRequest::Digests { epoch, roots } => {
            out.put_u8(DIGESTS);
            out.put_u64(epoch.0);
            put_roots(out, roots)
        }
        PeerRequest::Pace => {
            out.put_u8(PACE);
            Ok(())
        }
        PeerRequest::Report | PeerRequest::ReportChanged => {
            out.put_u8(if matches!(request, PeerRequest::Report) { REPORT } else { REPORT_CHANGED });
            Ok(())
        }
        PeerRequest::Relay(body) | PeerRequest::Tokens(body) => {
            put_opaque(out, if matches!(request, PeerRequest::Relay(_)) { RELAY } else { TOKENS }, body);
            Ok(())
        }
        PeerRequest::Update(body) => {
            put_opaque(out, UPDATE, body);
            Ok(())
        }
        PeerRequest::GossipExchange(body) => {
            put_opaque(out, GOSSIP_EXCHANGE, body);
            Ok(())
        }
        PeerRequest::FetchEpoch => {
            out.put_u8(FETCH_EPOCH);
            Ok(())
        }
        PeerRequest::RingCommit(body) => {
            put_opaque(out, RING_COMMIT, body);
            Ok(())
        }
    }
}

/// Decodes a request, and rejects trailing bytes.
pub(crate) fn decode_request(body: Bytes) -> Result<PeerRequest, Malformed> {
    decode_all(body, |reader| match reader.u8("request tag")? {
        tag @ (READ | READ_VERSION | LATEST_VERSION | WRITE | PUT | OFFER | PREPARE | ACCEPT | DECIDE) => {
            decode_replica_request(reader, tag).map(|(epoch, request)| PeerRequest::Register { epoch, request })
        }
        MANY => decode_request_batch(reader),
        FORWARD_UNTIL => {
            let until = reader.u64("time")?;
            let (epoch, operation) = decode_forward(reader)?;
            Ok(PeerRequest::ForwardUntil { until, epoch, operation })
        }
        WRITE_MANY => decode_write_many(reader),
        SETTLED_PUTS => decode_settled_puts(reader),
        SCAN => decode_scan(reader).map(PeerRequest::Scan),
        SCAN_VOTES => decode_scan(reader).map(PeerRequest::ScanVotes),
        CHANGES => Ok(PeerRequest::Changes { since: decode_feed_start(reader)?, wait_millis: reader.u32("wait")? }),
        CONFIRMED_CHANGES => {
            let since = decode_feed_start(reader)?;
            let wait_millis = reader.u32("wait")?;
            Ok(PeerRequest::ConfirmedChanges { since, wait_millis, filter: decode_filter(reader)? })
        }
        DIGESTS => Ok(PeerRequest::Digests { epoch: decode_epoch(reader)?, roots: decode_roots(reader)? }),
        PACE => Ok(PeerRequest::Pace),
        REPORT => Ok(PeerRequest::Report),
        REPORT_CHANGED => Ok(PeerRequest::ReportChanged),
        TOKENS => Ok(PeerRequest::Tokens(reader.rest())),
        RELAY => Ok(PeerRequest::Relay(reader.rest())),
        UPDATE => Ok(PeerRequest::Update(reader.rest())),
        GOSSIP_EXCHANGE => Ok(PeerRequest::GossipExchange(reader.rest())),
        FETCH_EPOCH => Ok(PeerRequest::FetchEpoch),
        RING_COMMIT => Ok(PeerRequest::RingCommit(reader.rest())),
        _ => Err(Malformed { what: "request tag" }),
    })
}

fn put_opaque(out: &mut BytesMut, tag: u8, body: &[u8]) {
    out.put_u8(tag);
    out.put_slice(body);
}

fn put_replica_request(out: &mut BytesMut, epoch: EpochNumber, request: &ReplicaRequest) -> Result<(), TooLarge> {
    let (tag, key) = match request {
        ReplicaRequest::Read { key, .. } => (READ, key),
        ReplicaRequest::ReadVersion { key, .. } => (READ_VERSION, key),
        ReplicaRequest::LatestVersion { key, .. } => (LATEST_VERSION, key),
        ReplicaRequest::Write { key, .. } => (WRITE, key),
        ReplicaRequest::Put { key, is_offer, .. } => (if *is_offer { OFFER } else { PUT }, key),
        ReplicaRequest::Prepare { key, .. } => (PREPARE, key),
        ReplicaRequest::Accept { key, .. } => (ACCEPT, key),
        ReplicaRequest::Decide { key, .. } => (DECIDE, key),
    };

    out.put_u8(tag);
    out.put_u64(epoch.0);
    out.put_u16(request.partition().0);
    put_key(out, key)?;

    match request {
        ReplicaRequest::Write { record, .. } => put_record(out, record)?,
        ReplicaRequest::Put { record, until, .. } => {
            out.put_u64(*until);
            put_record(out, record)?;
        }
        ReplicaRequest::Prepare { ballot, .. } => put_ballot(out, *ballot),
        ReplicaRequest::Accept { ballot, proposal, .. } | ReplicaRequest::Decide { ballot, proposal, .. } => {
            put_ballot(out, *ballot);
            put_proposal(out, proposal)?;
        }
        ReplicaRequest::Read { .. } | ReplicaRequest::ReadVersion { .. } | ReplicaRequest::LatestVersion { .. } => {}
    }
    Ok(())
}

fn decode_replica_request(reader: &mut Reader, tag: u8) -> Result<(EpochNumber, ReplicaRequest), Malformed> {
    let epoch = decode_epoch(reader)?;
    let partition = decode_partition(reader)?;
    let key = decode_key(reader)?;

    let request = match tag {
        READ => ReplicaRequest::Read { partition, key },
        READ_VERSION => ReplicaRequest::ReadVersion { partition, key },
        LATEST_VERSION => ReplicaRequest::LatestVersion { partition, key },
        PREPARE => ReplicaRequest::Prepare { partition, key, ballot: decode_ballot(reader)? },
        ACCEPT => ReplicaRequest::Accept {
            partition,
            key,
            ballot: decode_ballot(reader)?,
            proposal: decode_proposal(reader)?,
        },
        DECIDE => ReplicaRequest::Decide {
            partition,
            key,
            ballot: decode_ballot(reader)?,
            proposal: decode_proposal(reader)?,
        },
        WRITE => ReplicaRequest::Write { partition, key, record: decode_record(reader)? },
        PUT | OFFER => {
            let until = reader.u64("time")?;
            ReplicaRequest::Put { partition, key, record: decode_record(reader)?, until, is_offer: tag == OFFER }
        }
        _ => return Err(Malformed { what: "request tag" }),
    };
    Ok((epoch, request))
}

fn put_request_batch(out: &mut BytesMut, requests: &[(EpochNumber, ReplicaRequest)]) -> Result<(), TooLarge> {
    out.put_u8(MANY);
    put_bounded_count(out, requests.len(), MAX_SHARED_REQUESTS, "list of requests")?;
    requests.iter().try_for_each(|(epoch, request)| put_replica_request(out, *epoch, request))
}

fn decode_request_batch(reader: &mut Reader) -> Result<PeerRequest, Malformed> {
    let what = "list of requests";
    let count = usize::from(reader.u16(what)?);
    if count > MAX_SHARED_REQUESTS {
        return Err(Malformed { what });
    }
    let request = |reader: &mut Reader| {
        let tag = reader.u8("request tag")?;
        decode_replica_request(reader, tag)
    };
    let tag_and_epoch_bytes = size_of::<u8>() + size_of::<u64>();
    let min_request_bytes = tag_and_epoch_bytes + PARTITION_BYTES + MIN_KEY_BYTES;
    reader.items(count, min_request_bytes, what, request).map(PeerRequest::Many)
}

fn put_forward(out: &mut BytesMut, epoch: EpochNumber, operation: &ForwardedOperation) -> Result<(), TooLarge> {
    let (tag, key, consistency) = match operation {
        ForwardedOperation::Get { key, consistency } => (FORWARD_GET, key, consistency),
        ForwardedOperation::Write { key, consistency, .. } => (FORWARD_WRITE, key, consistency),
    };
    out.put_u8(tag);
    out.put_u64(epoch.0);
    out.put_u8(match consistency {
        Consistency::One => 1,
        Consistency::Quorum => 2,
        Consistency::All => 3,
    });
    put_key(out, key)?;
    match operation {
        ForwardedOperation::Get { .. } => Ok(()),
        ForwardedOperation::Write { value, .. } => put_optional_value(out, value.as_ref()),
    }
}

fn decode_forward(reader: &mut Reader) -> Result<(EpochNumber, ForwardedOperation), Malformed> {
    let tag = reader.u8("request tag")?;
    let epoch = decode_epoch(reader)?;
    let consistency = match reader.u8("consistency")? {
        1 => Consistency::One,
        2 => Consistency::Quorum,
        3 => Consistency::All,
        _ => return Err(Malformed { what: "consistency" }),
    };
    let key = decode_key(reader)?;
    let operation = match tag {
        FORWARD_GET => ForwardedOperation::Get { key, consistency },
        FORWARD_WRITE => ForwardedOperation::Write { key, consistency, value: decode_optional_value(reader)? },
        _ => return Err(Malformed { what: "request tag" }),
    };
    Ok((epoch, operation))
}

fn put_write_many(
    out: &mut BytesMut,
    epoch: EpochNumber,
    records: &[(PartitionId, Key, Record)],
) -> Result<(), TooLarge> {
    out.put_u8(WRITE_MANY);
    out.put_u64(epoch.0);
    put_bounded_count(out, records.len(), MAX_WRITE_MANY, "list of records")?;
    for (partition, key, record) in records {
        out.put_u16(partition.0);
        put_key(out, key)?;
        put_record(out, record)?;
    }
    Ok(())
}

fn decode_write_many(reader: &mut Reader) -> Result<PeerRequest, Malformed> {
    let what = "list of records";
    let epoch = decode_epoch(reader)?;
    let count = usize::from(reader.u16(what)?);
    if count > MAX_WRITE_MANY {
        return Err(Malformed { what });
    }
    let records = reader.items(count, PARTITION_BYTES + MIN_KEY_BYTES + MIN_RECORD_BYTES, what, |reader| {
        Ok((decode_partition(reader)?, decode_key(reader)?, decode_record(reader)?))
    })?;
    Ok(PeerRequest::WriteMany { epoch, records })
}

fn put_settled_puts(out: &mut BytesMut, stamps: &[Stamp]) -> Result<(), TooLarge> {
    out.put_u8(SETTLED_PUTS);
    put_bounded_count(out, stamps.len(), MAX_SETTLED_PUTS, "list of stamps")?;
    stamps.iter().for_each(|stamp| put_stamp(out, *stamp));
    Ok(())
}

fn decode_settled_puts(reader: &mut Reader) -> Result<PeerRequest, Malformed> {
    let what = "list of stamps";
    let count = usize::from(reader.u16(what)?);
    if count > MAX_SETTLED_PUTS {
        return Err(Malformed { what });
    }
    reader.items(count, STAMP_BYTES, what, decode_stamp).map(PeerRequest::SettledPuts)
}

fn put_scan(out: &mut BytesMut, tag: u8, scan: &ScanRequest) -> Result<(), TooLarge> {
    let what = "list of partitions";
    out.put_u8(tag);
    out.put_u64(scan.epoch.0);
    out.put_u16(u16::try_from(scan.partitions.len()).map_err(|_| TooLarge { what })?);
    for partition in &scan.partitions {
        out.put_u16(partition.0);
    }
    put_u16_length(out, &scan.start, "start of a range")?;
    put_u16_length(out, &scan.end, "end of a range")?;
    out.put_u32(scan.limit);
    out.put_u8(u8::from(scan.with_values));
    Ok(())
}

fn decode_scan(reader: &mut Reader) -> Result<ScanRequest, Malformed> {
    let what = "list of partitions";
    let epoch = decode_epoch(reader)?;
    let count = usize::from(reader.u16(what)?);
    Ok(ScanRequest {
        epoch,
        partitions: reader.items(count, PARTITION_BYTES, what, decode_partition)?,
        start: reader.u16_bytes("start of a range")?,
        end: reader.u16_bytes("end of a range")?,
        limit: reader.u32("limit")?,
        with_values: reader.bool("values flag")?,
    })
}

fn decode_epoch(reader: &mut Reader) -> Result<EpochNumber, Malformed> {
    reader.u64("epoch").map(EpochNumber)
}

fn decode_partition(reader: &mut Reader) -> Result<PartitionId, Malformed> {
    reader.u16("partition").map(PartitionId)
}
