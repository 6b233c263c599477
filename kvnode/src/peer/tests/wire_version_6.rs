//! The handshake and messages of wire version 6, which release 0.9.0 speaks. The golden tests in `wire` pin the others.
//!
//! These bytes never change: see the versioning rule in `docs/internals/wire.md`.

use protocol::digest::PartitionDigest;
use protocol::id::{EpochNumber, PartitionId};
use protocol::key::Key;
use protocol::quorum::Consistency;
use protocol::record::{Content, Record, Value, Version};
use protocol::register::acceptor::{AcceptedProposal, Ballot, OperationId, Proposal, RecordedOutcome};
use protocol::register::{ReplicaRefusal, ReplicaReply, ReplicaRequest};
use protocol::stamp::Stamp;
use protocol::watch::feed::{FeedPage, FeedStart};
use protocol::watch::{FeedEntry, FeedPosition};

use super::frozen::FrozenRelease;
use crate::peer::{
    FailureKind, ForwardReply, ForwardedOperation, OperationFailure, PeerReply, PeerRequest, ScanRequest,
};

const HELLO: &str = "6b766e5000050006000000000000000000000000000000000000000000000000000000000000000abc010261310000000000000001000000000000000200000000000000030000000000000004047f0000011f0a";
const WELCOME: &str = "6b766e5000000600050006000000000000000000000000000000000000000000000000000000000000000abc010261310000000000000001000000000000000200000000000000030000000000000004047f0000011f0a00";

const STAMP: Stamp = Stamp { time: 0xa1, writer: 0xb2, rmw: 0xc3 };
const BALLOT: Ballot = Ballot { epoch: EpochNumber(7), round: 8, proposer: 9 };
const POSITION: FeedPosition = FeedPosition { process: 0xa, number: 0xb };

fn key() -> Key {
    Key::parse("k").expect("a key")
}

fn content() -> Content {
    Content::Value(Value { bytes: "v".into(), content_type: None, expires_at: None })
}

fn proposal() -> Proposal {
    let decided = vec![RecordedOutcome { id: OperationId(5), took_place: true, stamp: STAMP, found_value: false }];
    Proposal { stamp: STAMP, record: Some(Record { stamp: STAMP, content: content() }), count: 6, decided }
}

fn requests() -> Vec<(&'static str, PeerRequest)> {
    let (epoch, partition, consistency) = (EpochNumber(7), PartitionId(1), Consistency::Quorum);
    let register = |request| PeerRequest::Register { epoch, request };
    let changes = |since| PeerRequest::Changes { since, wait_millis: 1000 };
    let listing = |option| {
        let limit = ScanRequest::limit_of(1000, 2048) | option;
        let partitions = vec![partition];
        PeerRequest::Scan(ScanRequest {
            epoch,
            partitions,
            start: "a".into(),
            end: "".into(),
            limit,
            with_values: true,
        })
    };
    let partitions = vec![PartitionId(1), PartitionId(2)];
    let scan = ScanRequest { epoch, partitions, start: "a".into(), end: "".into(), limit: 1000, with_values: true };
    vec![
        (
            "0c0000000000000007000100016b000000000000000700000000000000080000000000000009",
            register(ReplicaRequest::Prepare { partition, key: key(), ballot: BALLOT }),
        ),
        (
            "0d0000000000000007000100016b00000000000000070000000000000008000000000000000900000000000000a100000000000000b2000000c3000000000000000601000000000000000000000000000000050100000000000000a100000000000000b2000000c3000100000000000000a100000000000000b2000000c3010000000176",
            register(ReplicaRequest::Accept { partition, key: key(), ballot: BALLOT, proposal: proposal() }),
        ),
        (
            "0f00000000000000d40500000000000000070200016b",
            PeerRequest::ForwardUntil {
                until: 0xd4,
                epoch,
                operation: ForwardedOperation::Get { key: key(), consistency },
            },
        ),
        ("1000000000000000070002000100020001610000000003e801", PeerRequest::ScanVotes(scan)),
        ("1100000003e8", changes(FeedStart::Now)),
        ("1101000000000000000a000000000000000b000003e8", changes(FeedStart::Position(POSITION))),
        ("11020000000000000007000003e8", changes(FeedStart::Epoch(epoch))),
        (
            "1200000000000000070001000200000000000000ab",
            PeerRequest::Digests { epoch, roots: vec![(PartitionId(2), 0xab)] },
        ),
        ("13", PeerRequest::Pace),
        ("14", PeerRequest::Report),
        ("15626f6479", PeerRequest::Update("body".into())),
        ("1d626f6479", PeerRequest::Relay("body".into())),
        ("1e", PeerRequest::ReportChanged),
        (
            "1f0001030000000000000007000100016b",
            PeerRequest::Many(vec![(epoch, ReplicaRequest::LatestVersion { partition, key: key() })]),
        ),
        ("080000000000000007000100010001610000800203e801", listing(ScanRequest::MARK_CORRUPT)),
        ("080000000000000007000100010001610000400203e801", listing(ScanRequest::LIVE_ONLY)),
    ]
}

fn replies() -> Vec<(String, PeerReply)> {
    let newest = Version { stamp: STAMP, is_value: true, expires_at: None };
    let accepted = Some(Box::new(AcceptedProposal { ballot: BALLOT, proposal: proposal() }));
    let page = FeedPage {
        after: 9,
        first: POSITION,
        hints: vec![FeedEntry { key: key(), stamp: STAMP }],
        continues: true,
        skipped: 0,
    };
    let failure = OperationFailure { kind: FailureKind::NotReplica, may_be_applied: true, required: 2, received: 1 };
    let digests = format!("1300010002{}", "00000000000000ab".repeat(64));
    let many = vec![Some(ReplicaReply::Written), None, Some(ReplicaReply::Refused(ReplicaRefusal::DiskFull))];
    let replies = [
        (
            "0e00000000000000a100000000000000b2000000c30100",
            PeerReply::Register(ReplicaReply::Promised { newest, accepted: None }),
        ),
        (
            "0e00000000000000a100000000000000b2000000c3010100000000000000070000000000000008000000000000000900000000000000a100000000000000b2000000c3000000000000000601000000000000000000000000000000050100000000000000a100000000000000b2000000c3000100000000000000a100000000000000b2000000c3010000000176",
            PeerReply::Register(ReplicaReply::Promised { newest, accepted }),
        ),
        ("0f", PeerReply::Register(ReplicaReply::Accepted)),
        (
            "10000000000000000700000000000000080000000000000009",
            PeerReply::Register(ReplicaReply::Outbid { promised: BALLOT }),
        ),
        ("0707010201", PeerReply::Forward(ForwardReply::Failed(failure))),
        ("0d07", PeerReply::Refused(ReplicaRefusal::Rebuilding)),
        (
            "120000000000000009000000000000000a000000000000000b01000100000000000000a100000000000000b2000000c300016b",
            PeerReply::Changes(page),
        ),
        (&digests, PeerReply::Digests(vec![(PartitionId(2), PartitionDigest([0xab; 64]))])),
        ("1408", PeerReply::Pace(8)),
        ("157b7d", PeerReply::Report("{}".into())),
        ("16626f6479", PeerReply::Update("body".into())),
        ("1d626f6479", PeerReply::Relay("body".into())),
        ("20000303000404", PeerReply::Many(many)),
    ];
    replies.map(|(bytes, reply)| (bytes.to_owned(), reply)).into()
}

fn release() -> FrozenRelease {
    let (requests, replies) = (requests(), replies());
    FrozenRelease { hello: HELLO, welcome: WELCOME, requests, replies }
}

#[tokio::test]
async fn serves_a_peer_of_version_6() {
    release().check_as_dialer().await;
}

#[tokio::test]
async fn calls_a_peer_of_version_6() {
    release().check_as_acceptor().await;
}
