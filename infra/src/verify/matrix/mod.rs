//! Who can reach what: the ports on which each source reaches each role of a cluster.
//!
//! `sources` divides all addresses into rows, `cells` compares each row's traffic with the specification, and `text`
//! prints the result. The matrix reads the same evaluation as the checks, and decides no verdict.

mod cells;
mod sources;
mod text;

use packets::{Packet, PacketBlock, PacketSet};
use serde::{Serialize, Serializer};

pub(super) use self::sources::{Source, SourceKind};
use super::checks::reachability::REQUIRED_KINDS;
use super::layers::delivery::Effect;
use super::layers::groups::{MemberScope, ResolvedGroups, RuleTraffic};
use super::layers::paths::Reachability;
use super::render::redact_text;
use super::snapshot::Snapshot;
use crate::network::{ClusterGroup, Network};
use crate::resource::DesiredResource;

/// A cluster's specification, and what was observed of it.
#[derive(Clone, Copy)]
pub struct ObservedNetwork<'a> {
    pub network: &'a Network,
    pub desired: &'a [DesiredResource],
    pub snapshot: &'a Snapshot,
    /// The values that must not be shown.
    pub sensitive: &'a [String],
}

/// The traffic between sources and roles. It is serialized as the list of its entries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TrafficMatrix {
    /// The rows, from the outermost source to the nodes.
    pub(super) sources: Vec<Source>,
    pub(super) roles: Vec<Role>,
    pub(super) entries: Vec<TrafficEntry>,
    /// The packets that the nodes send to a gateway endpoint for S3.
    pub(super) to_s3_endpoint: PacketSet,
    /// Whether the source lacks some routes or ACLs, as a plan lacks those of an existing VPC.
    has_skipped_layers: bool,
}

/// A column of the matrix.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Role {
    LoadBalancer,
    Nodes,
    /// The internet, or without NAT gateways the VPC endpoints.
    Outbound,
}

/// The ports of one rule, from one source to one role.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct TrafficEntry {
    /// The index in [`TrafficMatrix::sources`].
    #[serde(skip)]
    pub(super) source: usize,
    from: String,
    pub(super) to: Role,
    /// For example `tcp/8080`.
    pub(super) ports: String,
    pub(super) state: TrafficState,
    /// The protocols and ports, without addresses; `None` if they cannot be read.
    #[serde(skip)]
    pub(super) traffic: Option<RuleTraffic>,
    /// The packets by state. A packet has the most urgent state that lists it, and so has the entry.
    #[serde(skip)]
    parts: Vec<(TrafficState, PacketSet)>,
}

impl TrafficEntry {
    /// Returns the entry for some of its packets, such as those of one zone.
    pub(super) fn within(&self, packets: &PacketSet) -> Option<Self> {
        let state = self.parts.iter().filter(|(_, part)| part.overlaps(packets)).map(|(state, _)| *state).max()?;
        Some(Self { state, ..self.clone() })
    }

    /// Whether the packet is one of those that give the entry its state.
    pub(super) fn contains(&self, packet: &Packet) -> bool {
        self.parts.iter().any(|(state, packets)| *state == self.state && packets.contains(packet))
    }
}

/// How some traffic compares with the specification, in ascending order of urgency.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum TrafficState {
    /// A rule of the specification admits it, but it need not arrive, and none of it does.
    Unrouted,
    /// It is intended, and arrives.
    Allowed,
    /// It is not intended. A security group admits it, but something else stops it.
    Filtered,
    /// The rule could not be read, or the path cannot be followed.
    Unknown,
    /// It is intended, but some of it does not arrive.
    Blocked,
    /// It is not intended, and some of it arrives.
    Open,
}

impl TrafficState {
    pub(super) const fn is_dropped(self) -> bool {
        matches!(self, Self::Unrouted | Self::Filtered | Self::Blocked)
    }

    pub(super) fn is_violation(self) -> bool {
        self > Self::Allowed
    }
}

impl TrafficMatrix {
    /// Returns `None` if the cluster has no security groups, or if a layer could not be read.
    #[must_use]
    pub fn of(seen: ObservedNetwork<'_>) -> Option<Self> {
        let ObservedNetwork { network, desired, snapshot, sensitive } = seen;
        let plan = super::plan_drift_repair(desired, snapshot);
        let groups = ResolvedGroups::with_scope(MemberScope::WithMissing, network, snapshot, &plan);
        let has_unread_layer = REQUIRED_KINDS.iter().any(|kind| snapshot.is_unread(*kind));
        let has_no_groups = ClusterGroup::ALL.iter().all(|group| groups.id(*group).is_none());
        if has_unread_layer || has_no_groups {
            return None;
        }

        let reachability = Reachability::of(network, snapshot, desired, &plan);
        let receivers = cells::receivers(&groups, &reachability);
        let mut sources = sources::list(network, &groups, &receivers);
        let mut entries = cells::entries(network, &reachability, &receivers, &sources);

        for source in &mut sources {
            source.name = redact_text(&source.name, sensitive);
        }
        for entry in &mut entries {
            entry.from.clone_from(&sources[entry.source].name);
            entry.ports = redact_text(&entry.ports, sensitive);
        }
        let roles = receivers.iter().map(|receiver| receiver.role).chain([Role::Outbound]).collect();

        let delivery = &reachability.delivery;
        let subnets = network.zones().iter().map(|zone| zone.private.into());
        let to_s3: Vec<PacketBlock> =
            subnets.map(|one| PacketBlock::between(vec![one], delivery.s3_endpoint_blocks(one))).collect();
        let has_skipped_layers = delivery.obstacles.iter().any(|obstacle| obstacle.effect == Effect::Skipped);
        Some(Self { sources, roles, entries, to_s3_endpoint: PacketSet::of(&to_s3), has_skipped_layers })
    }

    pub(super) fn cell(&self, source: usize, role: Role) -> impl Iterator<Item = &TrafficEntry> {
        self.entries.iter().filter(move |entry| entry.source == source && entry.to == role)
    }
}

impl Serialize for TrafficMatrix {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.entries.serialize(serializer)
    }
}

/// Describes a protocol and its ports in one word. ICMP has its type and code, as in cluster.yaml.
pub(super) fn ports_label(traffic: &RuleTraffic) -> String {
    let label = traffic.ports_label();
    let Some((protocol @ ("icmp" | "icmpv6"), ports)) = label.split_once('/') else { return label };
    if ports == "all" {
        return label;
    }

    // An ICMP "port" holds the message type in its high byte and the code in its low byte.
    let [kind, code] = traffic.ports.start().to_be_bytes();
    let has_single_code = traffic.ports.len() == 1;
    if has_single_code { format!("{protocol}/{kind}/{code}") } else { format!("{protocol}/{kind}") }
}
