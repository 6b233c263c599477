//! The unvalidated specification of a cluster in AWS. Its default is the reference network.
//!
//! It mirrors cluster.yaml and is saved in contexts. CIDR blocks stay strings, so that validation can give a specific
//! error for host bits.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::topology::{Ports, StorageEngine};

/// The default AMI: the public SSM parameter for the latest Amazon Linux 2023.
pub(crate) const DEFAULT_IMAGE: &str = "/aws/service/ami-amazon-linux-latest/al2023-ami-kernel-default-x86_64";
/// The load balancer's default TLS policy: TLS 1.2 and 1.3 with forward secrecy.
pub(crate) const DEFAULT_TLS_POLICY: &str = "ELBSecurityPolicy-TLS13-1-2-2021-06";

/// The unvalidated specification of a cluster in AWS.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NetworkSpec {
    /// The project name, which is the first part of every resource name.
    pub project: String,
    /// Second part of every resource name, for example `dev`.
    pub environment: String,
    pub region: String,
    /// The AWS credentials profile; `None` uses the environment's.
    pub profile: Option<String>,
    /// The only account in which the cluster may be created; `None` allows any.
    pub account: Option<String>,
    /// Whether `down` is refused; `None` keeps the cluster's current value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deletion_protection: Option<bool>,
    /// Whether the CA key and the admin token are stored in AWS; `None` stores those of a new cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub share_secrets: Option<bool>,
    /// The TOML lines that new instances add to their configuration. kvctl records them apart from the specification.
    #[serde(skip)]
    pub node_settings: String,
    /// Additional tags for every taggable resource.
    #[serde(default)]
    pub tags: BTreeMap<String, String>,
    pub vpc_cidr: String,
    /// Availability zones, in order.
    pub zones: Vec<AwsZoneSpec>,
    /// The replication factor.
    pub replicas: u8,
    /// Partitions of the key space, a power of two; cannot be changed later.
    pub partitions: u32,
    /// The storage engine for new data directories.
    #[serde(default, skip_serializing_if = "StorageEngine::is_default")]
    pub engine: StorageEngine,
    /// The ports that every node listens on.
    pub ports: Ports,
    /// Allows a layout that does not survive the loss of one zone.
    pub accept_zone_outage: bool,
    /// The lifetime of new certificates in days; `None` is five years.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate_days: Option<u16>,
    pub instance_type: String,
    /// An AMI id, or a public SSM parameter that holds one.
    pub image: String,
    /// Size of each data volume in GiB.
    pub volume_gib: u32,
    /// CIDR blocks that may reach the load balancer.
    pub client_cidrs: Vec<String>,
    /// Security group rules in addition to the built-in ones.
    pub rules: Vec<RuleSpec>,
    /// Routes to peered or otherwise connected networks.
    #[serde(default)]
    pub routes: Vec<RouteSpec>,
    /// Traffic that no rule may allow.
    #[serde(default)]
    pub denied: Vec<DeniedSpec>,
    /// Verification findings that are temporarily accepted.
    #[serde(default)]
    pub waivers: Vec<WaiverSpec>,
    /// `daily` or `hourly` makes the nodes back up to a bucket; `off` is the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backups: Option<String>,
    /// Days for which a backup is listed; `None` uses the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup_days: Option<u32>,
    /// The email address or SNS topic ARN that alarms notify; `off` is the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alerts: Option<String>,
    /// The path of a Prometheus binary for two of the nodes to run; `off` is the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prometheus: Option<String>,
    /// Days for which flow logs are kept.
    pub flow_log_days: u32,
    /// The load balancer's TLS policy.
    pub tls_policy: String,
    /// ARN of the load balancer's certificate, or `acm` to request one; `None` imports one signed by the cluster's CA.
    pub certificate: Option<String>,
    /// Host name of the certificate; `None` uses a wildcard for the region's load balancer names.
    pub domain: Option<String>,
    /// Id of the Route 53 hosted zone in which `domain` points to the load balancer; `None` creates no record.
    pub hosted_zone: Option<String>,
    /// NAT gateways: `per-zone` (the default), `single` for one in the first zone, or `none`.
    pub nat: Option<String>,
    /// `public` (the default), or `internal` for a load balancer without public addresses.
    pub load_balancer: Option<String>,
    /// The load balancer's port; `None` uses the API port.
    pub client_port: Option<u16>,
    /// ARN of the KMS key for new volumes; `None` uses the account's default.
    pub kms_key: Option<String>,
    /// ARN of the KMS key with which the account encrypts Session Manager sessions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session_kms_key: Option<String>,
    /// ARNs of additional managed policies for the nodes' role.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub node_policies: Vec<String>,
    /// ARN of the roles' permissions boundary; `None` leaves any existing boundary in place.
    pub permissions_boundary: Option<String>,
}

/// The unvalidated specification of an availability zone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AwsZoneSpec {
    /// The zone's name, for example `us-east-1a`.
    pub name: String,
    /// Number of nodes in the zone.
    pub nodes: u8,
    /// The private subnet's CIDR block; `None` allocates the first free one.
    pub private_cidr: Option<String>,
    /// The public subnet's CIDR block; `None` allocates the first free one.
    pub public_cidr: Option<String>,
}

impl AwsZoneSpec {
    /// Returns a zone with one node and automatically allocated subnets.
    #[must_use]
    pub fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), nodes: 1, private_cidr: None, public_cidr: None }
    }

    /// Returns the zone's node names in order: its letter followed by a number.
    pub(crate) fn node_names(&self, region: &str) -> impl Iterator<Item = String> {
        let letter = self.name.strip_prefix(region).unwrap_or(&self.name);
        (1..=self.nodes).map(move |ordinal| format!("{letter}{ordinal}"))
    }
}

/// An unvalidated extra security group rule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RuleSpec {
    /// The rule's security group: `nodes`, `lb` or `monitoring`.
    pub group: String,
    /// The traffic direction: `in` or `out`.
    pub direction: String,
    /// The allowed protocol: `tcp`, `udp` or `icmp`.
    pub protocol: String,
    /// A port or range, such as `9200` or `9200-9300`. ICMP takes a type, a type and code (`3/4`), or nothing.
    pub ports: String,
    /// The remote side: a CIDR block, one of the three groups, or a security group id.
    pub peer: String,
    pub description: String,
}

/// An unvalidated route to a connected network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RouteSpec {
    /// The route's destination, as a CIDR block.
    pub destination: String,
    /// Id of a peering connection, transit gateway or VPN gateway.
    pub target: String,
}

/// An unvalidated `denied` row: traffic that no rule may allow.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DeniedSpec {
    /// A CIDR block, `internet`, or one of the three groups.
    pub from: String,
    /// The destination security group: `nodes`, `lb`, `monitoring` or `*`.
    pub to: String,
    /// The denied protocol: `tcp`, `udp` or `all`.
    pub protocol: String,
    /// Ports and ranges, separated by commas; empty for all packets.
    pub ports: String,
    pub reason: String,
    /// The traffic that stays allowed. It is omitted if empty, so that earlier releases can read a stored row.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub except: Vec<ExceptionSpec>,
}

/// An unvalidated exception of a `denied` row. An empty `from` or `to` stands for that of the row.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExceptionSpec {
    pub from: String,
    pub to: String,
    /// `tcp`, `udp`, `icmp` or `all`.
    pub protocol: String,
    pub ports: String,
}

/// An unvalidated waiver, which temporarily accepts a verification finding.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WaiverSpec {
    /// The id of the waived check, for example `KV-SG-004`.
    pub check: String,
    /// Whole segments of the finding's fingerprint (`instance/a1`), the resource's name, or `*` for all resources.
    pub resource: String,
    pub reason: String,
    /// The last day on which the waiver applies, as `YYYY-MM-DD`.
    pub until: String,
}

impl NetworkSpec {
    /// Returns the default specification for zones a, b and c of `region`.
    #[must_use]
    pub fn for_region(region: &str) -> Self {
        let zones = ["a", "b", "c"].map(|letter| AwsZoneSpec::new(format!("{region}{letter}")));
        Self { region: region.to_owned(), zones: zones.to_vec(), ..Self::default() }
    }
}

impl Default for NetworkSpec {
    /// Returns the specification of the reference network.
    fn default() -> Self {
        let zones = ["us-east-1a", "us-east-1b", "us-east-1c"].map(AwsZoneSpec::new);
        Self {
            project: "kvstore".to_owned(),
            environment: "dev".to_owned(),
            region: "us-east-1".to_owned(),
            profile: None,
            account: None,
            deletion_protection: None,
            share_secrets: None,
            node_settings: String::new(),
            vpc_cidr: "10.0.0.0/16".to_owned(),
            zones: zones.to_vec(),
            replicas: 3,
            partitions: 256,
            engine: StorageEngine::default(),
            ports: Ports::default(),
            accept_zone_outage: false,
            certificate_days: None,
            instance_type: "m6i.large".to_owned(),
            image: DEFAULT_IMAGE.to_owned(),
            volume_gib: 100,
            client_cidrs: vec!["0.0.0.0/0".to_owned()],
            rules: Vec::new(),
            routes: Vec::new(),
            tags: BTreeMap::new(),
            denied: Vec::new(),
            waivers: Vec::new(),
            backups: None,
            backup_days: None,
            alerts: None,
            prometheus: None,
            flow_log_days: 30,
            tls_policy: DEFAULT_TLS_POLICY.to_owned(),
            certificate: None,
            domain: None,
            hosted_zone: None,
            nat: None,
            load_balancer: None,
            client_port: None,
            kms_key: None,
            session_kms_key: None,
            node_policies: Vec::new(),
            permissions_boundary: None,
        }
    }
}
