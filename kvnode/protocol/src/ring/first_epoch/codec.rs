//! Encoding of requests, replies and the acceptor's durable state, version 1.
//!
//! ```text
//! request  1 version, 1 tag: 1 Prepare ballot | 2 Accept ballot epoch | 3 Commit epoch
//! reply    1 version, 1 tag: 1 Promised ballot accepted | 2 Accepted ballot | 3 Committed epoch | 4 Refused ballot
//!                            | 5 Unfit
//! durable  1 version, ballot, accepted
//! ```
//! The fields are defined in `paxos::codec`.

use bytes::{BufMut, Bytes};

use super::{FirstEpochAcceptorState, FirstEpochReply, FirstEpochRequest};
use crate::ring::encoding::DecodeError;
use crate::ring::paxos::codec::{decode, get_accepted, get_ballot, get_epoch, put_accepted, put_ballot, put_epoch};

const VERSION: u8 = 1;

impl FirstEpochRequest {
    /// Encodes the payload of `PeerRequest::RingCommit`.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        let mut out = vec![VERSION];
        match self {
            Self::Prepare { ballot } => {
                out.put_u8(1);
                put_ballot(&mut out, *ballot);
            }
            Self::Accept { ballot, epoch } => {
                out.put_u8(2);
                put_ballot(&mut out, *ballot);
                put_epoch(&mut out, epoch);
            }
            Self::Commit { epoch } => {
                out.put_u8(3);
                put_epoch(&mut out, epoch);
            }
        }
        Bytes::from(out)
    }

    /// Decodes a request, rejecting unknown or corrupt input.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError> {
        decode(bytes, VERSION, |input| {
            Ok(match input.u8("tag")? {
                1 => Self::Prepare { ballot: get_ballot(input)? },
                2 => Self::Accept { ballot: get_ballot(input)?, epoch: get_epoch(input)? },
                3 => Self::Commit { epoch: get_epoch(input)? },
                found => return Err(DecodeError::Unknown { what: "ring request", found }),
            })
        })
    }
}

impl FirstEpochReply {
    /// Encodes the payload of `PeerReply::RingCommit`.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        let mut out = vec![VERSION];
        match self {
            Self::Promised { ballot, accepted } => {
                out.put_u8(1);
                put_ballot(&mut out, *ballot);
                put_accepted(&mut out, accepted.as_ref());
            }
            Self::Accepted { ballot } => {
                out.put_u8(2);
                put_ballot(&mut out, *ballot);
            }
            Self::Committed { epoch } => {
                out.put_u8(3);
                put_epoch(&mut out, epoch);
            }
            Self::Refused { promised } => {
                out.put_u8(4);
                put_ballot(&mut out, *promised);
            }
            Self::Unfit => out.put_u8(5),
        }
        Bytes::from(out)
    }

    /// Decodes a reply. Callers must treat an error as a missing reply.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError> {
        decode(bytes, VERSION, |input| {
            Ok(match input.u8("tag")? {
                1 => Self::Promised { ballot: get_ballot(input)?, accepted: get_accepted(input)? },
                2 => Self::Accepted { ballot: get_ballot(input)? },
                3 => Self::Committed { epoch: get_epoch(input)? },
                4 => Self::Refused { promised: get_ballot(input)? },
                5 => Self::Unfit,
                found => return Err(DecodeError::Unknown { what: "ring reply", found }),
            })
        })
    }
}

impl FirstEpochAcceptorState {
    /// Encodes the state for storage.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        let mut out = vec![VERSION];
        put_ballot(&mut out, self.promised);
        put_accepted(&mut out, self.accepted.as_ref());
        Bytes::from(out)
    }

    /// Decodes stored state. After an error the node's promises are unknown, so it must not act as an acceptor.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError> {
        decode(bytes, VERSION, |input| Ok(Self { promised: get_ballot(input)?, accepted: get_accepted(input)? }))
    }
}
