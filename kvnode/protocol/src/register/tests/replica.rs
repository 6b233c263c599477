//! The model replica of the random schedules. Each of its rules can be disabled.
//!
//! Writes and votes stay pending until it syncs, and a crash discards them. Voting is in [`super::swaps`].

use rand::RngExt;

use super::swaps::ModelRequest;
use super::world::{ModelMessage, REPLICAS, RegisterWorld, Requester, Weakness};
use crate::id::EpochNumber;
use crate::record::{Record, Version, version_of};
use crate::register::acceptor::Acceptor;
use crate::register::replicas::{QuorumEvent, ReplicaIndex, ReplicaRequestKind};
use crate::register::{ReplicaRefusal, ReplicaReply};
use crate::stamp::Stamp;

pub(super) struct ModelReplica {
    pub(super) durable: Option<Record>,
    pub(super) acceptor: Acceptor,
    /// The first write received, with its epoch, to replay as a late duplicate.
    pub(super) first_write: Option<(ModelRequest, usize)>,
    /// Unsynced requests, each with its requester (`None` for hints) and epoch.
    pub(super) pending: Vec<(ModelRequest, Option<Requester>, usize)>,
    pub(super) epoch: usize,
    /// The epoch of the last comparison with each other replica.
    pub(super) compared: [usize; REPLICAS],
    /// The last announced horizon, and the stamp that was durable here when it was adopted.
    pub(super) announced: (u64, Stamp),
}

impl ModelReplica {
    pub(super) fn new() -> Self {
        let (durable, pending, epoch) = (None, Vec::new(), 1);
        Self {
            durable,
            acceptor: Acceptor::NEW,
            first_write: None,
            pending,
            epoch,
            compared: [0; REPLICAS],
            announced: (0, Stamp::ZERO),
        }
    }

    pub(super) fn latest(&self) -> Option<&Record> {
        let pending = self.pending.iter().filter_map(|(request, ..)| match request {
            ModelRequest::Write(record) => Some(record),
            _ => None,
        });
        pending.chain(&self.durable).max_by_key(|record| record.stamp)
    }
}

impl RegisterWorld {
    pub(super) fn ask_replica(
        &mut self,
        requester: Option<Requester>,
        to: ReplicaIndex,
        request: ModelRequest,
        epoch: usize,
    ) {
        let is_swap = requester.is_some_and(|(number, _)| self.operations[number].swap.is_some());
        let sees_all = match self.weakness {
            Weakness::ReadsSeeNonDurable => true,
            Weakness::ConditionSeesNonDurable => is_swap,
            _ => false,
        };
        let replica = &mut self.replicas[to.index()];
        if request.kind() == ReplicaRequestKind::Write {
            replica.first_write.get_or_insert_with(|| (request.clone(), epoch));
        }
        let readable = if sees_all { replica.latest() } else { replica.durable.as_ref() };
        let ask = request.kind();
        let is_fenced = epoch != replica.epoch && self.weakness != Weakness::NoFence;
        let reply = match request {
            _ if is_fenced => wrong_epoch(replica.epoch),
            ModelRequest::Read => ReplicaReply::Record(readable.cloned()),
            ModelRequest::ReadVersion => ReplicaReply::Version(version_of(readable)),
            ModelRequest::LatestVersion if self.weakness == Weakness::NoRound1 => ReplicaReply::Version(Version::NONE),
            ModelRequest::LatestVersion => ReplicaReply::Version(version_of(replica.latest())),
            ModelRequest::Write(record) if record.stamp <= version_of(replica.durable.as_ref()).stamp => {
                ReplicaReply::Written
            }
            request => {
                let early = self.weakness == Weakness::AckBeforeDurable && ask == ReplicaRequestKind::Write;
                replica.pending.push((request, requester.filter(|_| !early), epoch));
                if !early {
                    return;
                }
                ReplicaReply::Written
            }
        };
        if let Some(requester) = requester {
            self.network
                .push(ModelMessage::Event { asker: requester, event: QuorumEvent::Reply { from: to, ask, reply } });
        }
    }

    pub(super) fn sync_replica(&mut self) {
        let index = self.random.random_range(0..REPLICAS);
        self.sync(index);
    }

    pub(super) fn sync(&mut self, index: usize) {
        let from = [0, 1, 2].map(ReplicaIndex)[index];
        let replica = &mut self.replicas[index];
        for (request, requester, epoch) in std::mem::take(&mut replica.pending) {
            let ask = request.kind();
            let reply = match request {
                ModelRequest::Write(record) => {
                    if record.stamp > version_of(replica.durable.as_ref()).stamp {
                        replica.durable = Some(record);
                    }
                    ReplicaReply::Written
                }
                request => replica.vote(request, self.weakness),
            };
            // The fence is checked again, because the replica may have adopted an epoch since the request arrived.
            let is_fenced = epoch != replica.epoch && self.weakness != Weakness::NoFence;
            let reply = if is_fenced { wrong_epoch(replica.epoch) } else { reply };
            if let Some(requester) = requester {
                self.network
                    .push(ModelMessage::Event { asker: requester, event: QuorumEvent::Reply { from, ask, reply } });
            }
        }
    }

    pub(super) fn crash_replica(&mut self) {
        let index = self.random.random_range(0..REPLICAS);
        self.replicas[index].pending.clear();
    }
}

fn wrong_epoch(current: usize) -> ReplicaReply {
    ReplicaReply::Refused(ReplicaRefusal::WrongEpoch { current: EpochNumber(current as u64) })
}
