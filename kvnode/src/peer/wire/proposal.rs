//! Encodes the ballots, proposals and conditions of conditional writes.
//!
//! Golden tests pin the bytes. `protocol::register` defines their meaning.

use bytes::{BufMut as _, BytesMut};
use protocol::id::EpochNumber;
use protocol::record::Content;
use protocol::register::acceptor::{AcceptedProposal, Ballot, OperationId, Proposal, RecordedOutcome};
use protocol::register::cas::{CasCondition, CasWrite, PriorAttempt};

use super::record::{
    decode_optional_record, decode_optional_value, decode_stamp, put_optional_record, put_optional_value, put_stamp,
};
use super::{Malformed, Reader, TooLarge};

const OUTCOME_BYTES: usize = 38;
const STAMP_BYTES: usize = 20;

const ABSENT: u8 = 1;
const PRESENT: u8 = 2;
const ONE_OF: u8 = 3;

pub(super) fn put_ballot(out: &mut BytesMut, ballot: Ballot) {
    out.put_u64(ballot.epoch.0);
    out.put_u64(ballot.round);
    out.put_u64(ballot.proposer);
}

pub(super) fn decode_ballot(reader: &mut Reader) -> Result<Ballot, Malformed> {
    let what = "ballot";
    let epoch = EpochNumber(reader.u64(what)?);
    Ok(Ballot { epoch, round: reader.u64(what)?, proposer: reader.u64(what)? })
}

/// Appends a Paxos value: its stamp, the key's count of conditional writes, their recent outcomes and the record.
pub(super) fn put_proposal(out: &mut BytesMut, proposal: &Proposal) -> Result<(), TooLarge> {
    put_stamp(out, proposal.stamp);
    out.put_u64(proposal.count);
    out.put_u8(u8::try_from(proposal.decided.len()).map_err(|_| TooLarge { what: "list of outcomes" })?);
    for outcome in &proposal.decided {
        out.put_u128(outcome.id.0);
        out.put_u8(u8::from(outcome.took_place));
        put_stamp(out, outcome.stamp);
        out.put_u8(u8::from(outcome.found_value));
    }
    put_optional_record(out, proposal.record.as_ref())
}

pub(super) fn decode_proposal(reader: &mut Reader) -> Result<Proposal, Malformed> {
    let what = "proposal";
    let stamp = decode_stamp(reader)?;
    let writes_of_key = reader.u64(what)?;
    let outcome_count = usize::from(reader.u8(what)?);
    let decided = reader.items(outcome_count, OUTCOME_BYTES, what, decode_outcome)?;
    Ok(Proposal { stamp, count: writes_of_key, decided, record: decode_optional_record(reader)? })
}

fn decode_outcome(reader: &mut Reader) -> Result<RecordedOutcome, Malformed> {
    let what = "outcome";
    let id = OperationId(reader.u128(what)?);
    let took_place = reader.bool(what)?;
    Ok(RecordedOutcome { id, took_place, stamp: decode_stamp(reader)?, found_value: reader.bool(what)? })
}

pub(super) fn put_accepted(out: &mut BytesMut, accepted: Option<&AcceptedProposal>) -> Result<(), TooLarge> {
    out.put_u8(u8::from(accepted.is_some()));
    accepted.map_or(Ok(()), |accepted| {
        put_ballot(out, accepted.ballot);
        put_proposal(out, &accepted.proposal)
    })
}

pub(super) fn decode_accepted(reader: &mut Reader) -> Result<Option<AcceptedProposal>, Malformed> {
    if !reader.bool("proposal flag")? {
        return Ok(None);
    }
    Ok(Some(AcceptedProposal { ballot: decode_ballot(reader)?, proposal: decode_proposal(reader)? }))
}

pub(super) fn put_condition(out: &mut BytesMut, condition: &CasCondition) -> Result<(), TooLarge> {
    match condition {
        CasCondition::Absent => out.put_u8(ABSENT),
        CasCondition::Present => out.put_u8(PRESENT),
        CasCondition::OneOf(stamps) => {
            out.put_u8(ONE_OF);
            out.put_u8(u8::try_from(stamps.len()).map_err(|_| TooLarge { what: "condition" })?);
            stamps.iter().for_each(|stamp| put_stamp(out, *stamp));
        }
    }
    Ok(())
}

pub(super) fn decode_condition(reader: &mut Reader) -> Result<CasCondition, Malformed> {
    let what = "condition";
    Ok(match reader.u8(what)? {
        ABSENT => CasCondition::Absent,
        PRESENT => CasCondition::Present,
        ONE_OF => {
            let length = usize::from(reader.u8(what)?);
            if length > CasCondition::MAX_STAMPS {
                return Err(Malformed { what });
            }
            CasCondition::OneOf(reader.items(length, STAMP_BYTES, what, decode_stamp)?)
        }
        _ => return Err(Malformed { what }),
    })
}

pub(super) fn put_change(out: &mut BytesMut, change: &CasWrite) -> Result<(), TooLarge> {
    out.put_u128(change.id.0);
    out.put_u8(match change.earlier {
        PriorAttempt::None => 0,
        PriorAttempt::Perhaps => 1,
        PriorAttempt::Unanswered => 2,
    });
    put_condition(out, &change.condition)?;
    put_content(out, &change.content)
}

pub(super) fn put_content(out: &mut BytesMut, content: &Content) -> Result<(), TooLarge> {
    match content {
        Content::Value(value) => put_optional_value(out, Some(value)),
        Content::Tombstone => put_optional_value(out, None),
    }
}

pub(super) fn decode_content(reader: &mut Reader) -> Result<Content, Malformed> {
    Ok(decode_optional_value(reader)?.map_or(Content::Tombstone, Content::Value))
}

pub(super) fn decode_change(reader: &mut Reader) -> Result<CasWrite, Malformed> {
    let id = OperationId(reader.u128("operation id")?);
    let earlier = match reader.u8("retry flag")? {
        0 => PriorAttempt::None,
        1 => PriorAttempt::Perhaps,
        2 => PriorAttempt::Unanswered,
        _ => return Err(Malformed { what: "retry flag" }),
    };
    let condition = decode_condition(reader)?;
    let content = decode_content(reader)?;
    // Only an update message carries the issue time and the session. Its decoder fills them in afterwards.
    Ok(CasWrite { id, earlier, condition, content, issued: None, session: None })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::super::{decode_reply, decode_request, encode_reply, encode_request};
    use super::*;
    use crate::peer::{ForwardedOperation, PeerReply, PeerRequest};
    use protocol::id::PartitionId;
    use protocol::key::Key;
    use protocol::quorum::Consistency;
    use protocol::record::{Record, Value, Version};
    use protocol::register::{ReplicaReply, ReplicaRequest};
    use protocol::stamp::Stamp;

    const STAMP: Stamp = Stamp { time: 0xa1, writer: 0xb2, rmw: 0xc3 };
    const BALLOT: Ballot = Ballot { epoch: EpochNumber(7), round: 8, proposer: 9 };

    fn content() -> Content {
        Content::Value(Value { bytes: Bytes::from_static(b"v"), content_type: None, expires_at: None })
    }

    fn proposal() -> Proposal {
        let decided = vec![RecordedOutcome { id: OperationId(5), took_place: true, stamp: STAMP, found_value: false }];
        Proposal { stamp: STAMP, record: Some(Record { stamp: STAMP, content: content() }), count: 6, decided }
    }

    #[test]
    fn golden_requests_of_votes() {
        let key = || Key::parse("k").expect("a key");
        let register = |request| PeerRequest::Register { epoch: EpochNumber(7), request };
        let partition = PartitionId(1);
        let requests = [
            register(ReplicaRequest::Prepare { partition, key: key(), ballot: BALLOT }),
            register(ReplicaRequest::Accept { partition, key: key(), ballot: BALLOT, proposal: proposal() }),
            PeerRequest::ForwardUntil {
                until: 0xd4,
                epoch: EpochNumber(7),
                operation: ForwardedOperation::Get { key: key(), consistency: Consistency::Quorum },
            },
        ];
        let mut lines = Vec::new();
        for request in &requests {
            let mut out = BytesMut::new();
            encode_request(&mut out, request).expect("small");
            lines.push(hex::encode(&out));
            assert_eq!(decode_request(out.freeze()).as_ref(), Ok(request));
        }
        insta::assert_snapshot!(lines.join("\n"), @r"
        0c0000000000000007000100016b000000000000000700000000000000080000000000000009
        0d0000000000000007000100016b00000000000000070000000000000008000000000000000900000000000000a100000000000000b2000000c3000000000000000601000000000000000000000000000000050100000000000000a100000000000000b2000000c3000100000000000000a100000000000000b2000000c3010000000176
        0f00000000000000d40500000000000000070200016b
        ");
    }

    #[test]
    fn golden_conditional_writes() {
        let writes = [
            (CasCondition::Absent, content()),
            (CasCondition::Present, Content::Tombstone),
            (CasCondition::OneOf(vec![STAMP]), Content::Tombstone),
        ];
        let lines = writes.map(|(condition, content)| {
            let earlier = PriorAttempt::Perhaps;
            let write = CasWrite { id: OperationId(5), issued: None, session: None, earlier, condition, content };
            let mut out = BytesMut::new();
            put_change(&mut out, &write).expect("small");
            assert_eq!(super::super::decode_all(out.clone().freeze(), decode_change), Ok(write));
            hex::encode(out)
        });
        insta::assert_snapshot!(lines.join("\n"), @r"
        000000000000000000000000000000050101010000000176
        00000000000000000000000000000005010200
        0000000000000000000000000000000501030100000000000000a100000000000000b2000000c300
        ");
    }

    #[test]
    fn deciding_vote_is_an_accept_with_tag_22() {
        let (epoch, partition, ballot) = (EpochNumber(7), PartitionId(1), BALLOT);
        let key = || Key::parse("k").expect("a key");
        let [accept, decide] = [
            ReplicaRequest::Accept { partition, key: key(), ballot, proposal: proposal() },
            ReplicaRequest::Decide { partition, key: key(), ballot, proposal: proposal() },
        ]
        .map(|request| {
            let (request, mut out) = (PeerRequest::Register { epoch, request }, BytesMut::new());
            encode_request(&mut out, &request).expect("small");
            assert_eq!(decode_request(out.clone().freeze()), Ok(request));
            out
        });
        assert_eq!((decide[0], &decide[1..]), (22, &accept[1..]));
    }

    #[test]
    fn golden_replies_to_votes() {
        let newest = Version { stamp: STAMP, is_value: true, expires_at: None };
        let accepted = AcceptedProposal { ballot: BALLOT, proposal: proposal() };
        let replies = [
            PeerReply::Register(ReplicaReply::Promised { newest, accepted: None }),
            PeerReply::Register(ReplicaReply::Promised { newest, accepted: Some(Box::new(accepted)) }),
            PeerReply::Register(ReplicaReply::Accepted),
            PeerReply::Register(ReplicaReply::Outbid { promised: BALLOT }),
        ];
        let mut lines = Vec::new();
        for reply in &replies {
            let mut out = BytesMut::new();
            encode_reply(&mut out, reply).expect("small");
            lines.push(hex::encode(&out));
            assert_eq!(decode_reply(out.freeze()).as_ref(), Ok(reply));
        }
        insta::assert_snapshot!(lines.join("\n"), @r"
        0e00000000000000a100000000000000b2000000c30100
        0e00000000000000a100000000000000b2000000c3010100000000000000070000000000000008000000000000000900000000000000a100000000000000b2000000c3000000000000000601000000000000000000000000000000050100000000000000a100000000000000b2000000c3000100000000000000a100000000000000b2000000c3010000000176
        0f
        10000000000000000700000000000000080000000000000009
        ");
    }
}
