//! Encoding of requests, replies and the acceptor's durable state.
//!
//! ```text
//! request  1 version, 1 tag: 1 Probe | 2 Prepare number ballot | 3 Accept ballot epoch | 4 Adopt epoch
//!                            | 5 Settle
//! reply    1 version, 1 tag: 1 Standing number | 2 Promised ballot accepted | 3 Accepted ballot | 4 Adopted epoch
//!                            | 5 Refused ballot | 6 Unfit | 7 Settled number, compared
//! durable  1 version, 8 number, ballot, accepted
//! ```
//! The fields are defined in `paxos::codec`. These messages (version 2) share a peer request with those for the first
//! epoch (version 1). Release 0.1.0 rejects version 2, which signals that it cannot change the ring.

use bytes::{BufMut, Bytes};

use super::{NextEpochAcceptorState, NextEpochReply, NextEpochRequest};
use crate::id::EpochNumber;
use crate::ring::encoding::DecodeError;
use crate::ring::paxos::codec::{decode, get_accepted, get_ballot, get_epoch, put_accepted, put_ballot, put_epoch};

const VERSION: u8 = 2;

impl NextEpochRequest {
    /// Returns whether the bytes carry this module's version rather than that of `first_epoch`.
    #[must_use]
    pub fn matches_version(bytes: &[u8]) -> bool {
        bytes.first() == Some(&VERSION)
    }

    /// Returns whether the request needs no promise or vote, so that a node may reply before its id is confirmed.
    #[must_use]
    pub fn needs_no_vote(bytes: &[u8]) -> bool {
        matches!(Self::from_bytes(bytes), Ok(Self::Probe | Self::Settle | Self::Adopt { .. }))
    }

    /// Encodes the payload of `PeerRequest::RingCommit`.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        let mut out = vec![VERSION];
        match self {
            Self::Probe => out.put_u8(1),
            Self::Prepare { deciding, ballot } => {
                out.put_u8(2);
                out.put_u64(deciding.0);
                put_ballot(&mut out, *ballot);
            }
            Self::Accept { ballot, epoch } => {
                out.put_u8(3);
                put_ballot(&mut out, *ballot);
                put_epoch(&mut out, epoch);
            }
            Self::Adopt { epoch } => {
                out.put_u8(4);
                put_epoch(&mut out, epoch);
            }
            Self::Settle => out.put_u8(5),
        }
        Bytes::from(out)
    }

    /// Decodes a request, rejecting unknown or corrupt input.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError> {
        decode(bytes, VERSION, |input| {
            Ok(match input.u8("tag")? {
                1 => Self::Probe,
                2 => Self::Prepare { deciding: EpochNumber(input.u64("epoch")?), ballot: get_ballot(input)? },
                3 => Self::Accept { ballot: get_ballot(input)?, epoch: get_epoch(input)? },
                4 => Self::Adopt { epoch: get_epoch(input)? },
                5 => Self::Settle,
                found => return Err(DecodeError::Unknown { what: "ring request", found }),
            })
        })
    }
}

impl NextEpochReply {
    /// Encodes the payload of `PeerReply::RingCommit`.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        let mut out = vec![VERSION];
        match self {
            Self::Standing { number } => {
                out.put_u8(1);
                out.put_u64(number.0);
            }
            Self::Promised { ballot, accepted } => {
                out.put_u8(2);
                put_ballot(&mut out, *ballot);
                put_accepted(&mut out, accepted.as_ref());
            }
            Self::Accepted { ballot } => {
                out.put_u8(3);
                put_ballot(&mut out, *ballot);
            }
            Self::Adopted { epoch } => {
                out.put_u8(4);
                put_epoch(&mut out, epoch);
            }
            Self::Refused { promised } => {
                out.put_u8(5);
                put_ballot(&mut out, *promised);
            }
            Self::Unfit => out.put_u8(6),
            Self::Settled { number, compared } => {
                out.put_u8(7);
                out.put_u64(number.0);
                out.put_u64(compared.0);
            }
        }
        Bytes::from(out)
    }

    /// Decodes a reply. Callers must treat an error as a missing reply.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError> {
        decode(bytes, VERSION, |input| {
            Ok(match input.u8("tag")? {
                1 => Self::Standing { number: EpochNumber(input.u64("epoch")?) },
                2 => Self::Promised { ballot: get_ballot(input)?, accepted: get_accepted(input)? },
                3 => Self::Accepted { ballot: get_ballot(input)? },
                4 => Self::Adopted { epoch: get_epoch(input)? },
                5 => Self::Refused { promised: get_ballot(input)? },
                6 => Self::Unfit,
                7 => Self::Settled {
                    number: EpochNumber(input.u64("epoch")?),
                    compared: EpochNumber(input.u64("epoch")?),
                },
                found => return Err(DecodeError::Unknown { what: "ring reply", found }),
            })
        })
    }
}

impl NextEpochAcceptorState {
    /// Encodes the state for storage.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        let mut out = vec![VERSION];
        out.put_u64(self.deciding.0);
        put_ballot(&mut out, self.promised);
        put_accepted(&mut out, self.accepted.as_ref());
        Bytes::from(out)
    }

    /// Decodes stored state. After an error the node's promises are unknown, so it must not vote.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError> {
        decode(bytes, VERSION, |input| {
            let deciding = EpochNumber(input.u64("epoch")?);
            Ok(Self { deciding, promised: get_ballot(input)?, accepted: get_accepted(input)? })
        })
    }
}
