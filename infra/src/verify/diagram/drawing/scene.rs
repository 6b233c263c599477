//! What a diagram shows, as plain data without coordinates.
//!
//! The topology is fixed, so each part and each connection has its own field or key. Texts are not yet escaped or
//! shortened.

use std::collections::BTreeMap;

/// The contents of a diagram.
#[derive(Debug, Default)]
pub(crate) struct Scene {
    pub(crate) title: String,
    pub(crate) subtitle: String,
    /// `None` if nothing was checked.
    pub(crate) verdict: Option<Label>,
    pub(crate) internet: Option<Part>,
    /// Senders with private addresses that are not known to be in the VPC.
    pub(crate) networks: Option<Part>,
    /// Hosts in the VPC that reach the load balancer.
    pub(crate) vpc_clients: Option<Part>,
    /// Hosts in the VPC that reach the nodes.
    pub(crate) vpc_hosts: Option<Part>,
    pub(crate) vpc: Part,
    pub(crate) internet_gateway: Option<Part>,
    pub(crate) balancer: Option<Part>,
    pub(crate) zones: Vec<Zone>,
    /// The security groups around the nodes.
    pub(crate) groups: Part,
    /// The S3 endpoint, or in an existing VPC all of AWS's services.
    pub(crate) services: Option<Part>,
    /// Whether the zones' gateways are VPC endpoints instead of NAT gateways.
    pub(crate) has_endpoints: bool,
    pub(crate) wires: BTreeMap<Link, Wire>,
    pub(crate) findings: Vec<ListedFinding>,
    pub(crate) notes: Vec<String>,
}

/// An availability zone.
#[derive(Debug, Default)]
pub(crate) struct Zone {
    pub(crate) name: String,
    pub(crate) public: Option<Part>,
    pub(crate) private: Part,
    pub(crate) gateway: Option<Part>,
    /// The index of the zone whose gateway the nodes use.
    pub(crate) gateway_zone: usize,
    pub(crate) nodes: Vec<Part>,
}

/// A box with a title.
#[derive(Debug, Default, Clone)]
pub(crate) struct Part {
    pub(crate) title: String,
    /// The lines below the title.
    pub(crate) details: Vec<String>,
    /// Whether the resource should exist, but was not found.
    pub(crate) is_missing: bool,
    pub(crate) tone: Tone,
    /// The number of the first finding about it.
    pub(crate) finding: Option<usize>,
}

/// How much attention something needs, in ascending order.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tone {
    /// It has no effect, such as a rule without a route or an accepted finding.
    Idle,
    #[default]
    Normal,
    Warning,
    Bad,
}

/// Where traffic from outside the cluster starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Origin {
    Internet,
    Networks,
    Vpc,
}

/// A connection between two parts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Link {
    /// From the nodes of the zone with this index to their gateway.
    Egress(usize),
    /// From the NAT gateways to the internet.
    Uplink,
    /// From the nodes to [`Scene::services`].
    Services,
    ToBalancer(Origin),
    ToNodes(Origin),
    /// From the load balancer to the nodes of the zone with this index.
    Forward(usize),
    /// Between the nodes.
    Peers,
}

/// The traffic on a link.
#[derive(Debug, Default, Clone)]
pub(crate) struct Wire {
    pub(crate) labels: Vec<Label>,
}

/// Some ports on a wire, or the verdict.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(crate) struct Label {
    pub(crate) text: String,
    pub(crate) tone: Tone,
    /// Whether the packets are dropped before they arrive.
    pub(crate) is_dropped: bool,
    /// The number of the first finding about these packets.
    pub(crate) finding: Option<usize>,
}

/// A finding in the list below the network.
#[derive(Debug)]
pub(crate) struct ListedFinding {
    pub(crate) number: usize,
    pub(crate) tone: Tone,
    /// The severity and the check's id.
    pub(crate) heading: String,
    pub(crate) summary: String,
    /// The example packet and its fate; empty without one.
    pub(crate) witness: String,
}

impl Wire {
    /// Returns the labels that have a text. The others only give the line its colour.
    pub(super) fn visible_labels(&self) -> impl Iterator<Item = &Label> {
        self.labels.iter().filter(|label| !label.text.is_empty())
    }
}

impl Link {
    pub(crate) const fn is_outbound(self) -> bool {
        matches!(self, Self::Egress(_) | Self::Uplink | Self::Services)
    }
}

impl Tone {
    /// Returns the CSS class.
    pub(super) const fn class(self) -> &'static str {
        match self {
            Self::Idle => "idle",
            Self::Normal => "normal",
            Self::Warning => "warning",
            Self::Bad => "bad",
        }
    }
}
