//! Checks without their own function: each reports the plan differences that `owners` assigns to it.
//!
//! They cover instances, volumes, the load balancer, flow logs and the bucket. To add one, add a row here and an entry
//! in `owners`. A check with its own logic belongs in its topic's file.

use super::drift::check_drift;
use crate::resource::Kind;
use crate::verify::check::{Check, Topic};
use crate::verify::finding::Severity;

const BUCKET: Check = Check::base(Topic::Buckets, &[Kind::Bucket], check_drift);
const FLOW_LOG: Check =
    Check::base(Topic::FlowLogs, &[Kind::Vpc, Kind::LogGroup, Kind::Role, Kind::FlowLog], check_drift);
const BALANCER: Check = Check::base(Topic::LoadBalancer, &[Kind::LoadBalancer, Kind::Listener], check_drift);
const INSTANCE: Check = Check::base(Topic::Instances, &[Kind::Instance], check_drift);

/// Checks of the buckets for artifacts and backups.
pub(super) const BUCKETS: &[Check] = &[
    Check {
        id: "KV-S3-001",
        severity: Severity::Medium,
        title: "the bucket has versioning enabled",
        rationale: "Without versioning an overwritten artifact is lost, and an instance that starts later cannot \
            fetch the file that matches its checksum.",
        fix: "kvctl verify buckets --fix enables versioning; versions that were already overwritten stay lost.",
        example: "bucket kvstore-dev-artifacts-123456789012-us-east-1: versioned is no, desired yes",
        ..BUCKET
    },
    Check {
        id: "KV-S3-002",
        severity: Severity::High,
        title: "the bucket is encrypted at rest",
        rationale: "Anyone with access to the underlying disks or their copies can read unencrypted objects.",
        fix: "kvctl verify buckets --fix enables encryption for new objects.",
        example: "bucket kvstore-dev-artifacts-123456789012-us-east-1: encrypted is no, desired yes",
        ..BUCKET
    },
    Check {
        id: "KV-S3-003",
        severity: Severity::Critical,
        title: "all public access to the bucket is blocked",
        rationale: "Without the block, one wrong policy or ACL lets anyone read or replace the artifacts, and every \
            new instance would run the replaced binary.",
        fix: "kvctl verify buckets --fix blocks all four kinds of public access.",
        example: "bucket kvstore-dev-artifacts-123456789012-us-east-1: private is no, desired yes",
        ..BUCKET
    },
    Check {
        id: "KV-S3-004",
        severity: Severity::High,
        title: "the bucket exists",
        rationale: "New instances download kvnode from the bucket, and nodes write to the backup bucket.",
        fix: "kvctl verify buckets --fix creates it; kvctl cluster up uploads the artifacts.",
        example: "bucket kvstore-dev-artifacts-123456789012-us-east-1 does not exist",
        ..BUCKET
    },
    Check {
        id: "KV-S3-005",
        severity: Severity::High,
        title: "the bucket holds the expected kvnode binary",
        rationale: "An instance verifies the checksum of its download, and does not start if the file is missing or \
            different.",
        fix: "kvctl cluster up uploads it again.",
        example: "object kvnode/ab…/kvnode does not exist",
        kinds: &[Kind::Bucket, Kind::Object],
        ..BUCKET
    },
    Check {
        id: "KV-S3-006",
        severity: Severity::Medium,
        title: "the backup bucket has the specified retention",
        rationale: "Other lifecycle rules may delete backups too early, or keep them forever at a growing cost.",
        fix: "kvctl verify buckets --fix replaces the rules. A shorter retention deletes older backups.",
        example: "bucket kvstore-dev-backups-123456789012-us-east-1: backup days is 3, desired 14",
        ..BUCKET
    },
];

/// Checks of the flow log, its log group and its role.
pub(super) const FLOW_LOGS: &[Check] = &[
    Check {
        id: "KV-FLOW-001",
        severity: Severity::High,
        title: "the VPC has a flow log",
        rationale: "Without a flow log there is no record of network traffic, so you cannot reconstruct an incident \
            or find a blocked flow.",
        fix: "kvctl verify flow-logs --fix creates it; kvctl cluster up does too.",
        example: "flow log kvstore-dev-fl-vpc does not exist",
        ..FLOW_LOG
    },
    Check {
        id: "KV-FLOW-002",
        severity: Severity::Medium,
        title: "the flow log records all traffic of the VPC in the cluster's log group",
        rationale: "Logging only accepted traffic hides failed attempts, and logging only rejected traffic hides \
            successful connections. A log in another place is hard to find during an incident.",
        fix: "kvctl verify flow-logs --fix replaces it; a flow log cannot be changed in place.",
        example: "flow log kvstore-dev-fl-vpc: traffic is REJECT, desired ALL",
        ..FLOW_LOG
    },
    Check {
        id: "KV-FLOW-003",
        severity: Severity::Medium,
        title: "the flow log's log group exists and has the specified retention",
        rationale: "Records that expire too early are missing in an investigation. Records that never expire cost \
            money and keep personal data longer than needed.",
        fix: "kvctl verify flow-logs --fix sets the retention. A shorter one deletes older records.",
        example: "log group kvstore-dev-lg-flow-logs: retention days is none, desired 30",
        kinds: &[Kind::LogGroup],
        ..FLOW_LOG
    },
    Check {
        id: "KV-FLOW-004",
        severity: Severity::Medium,
        title: "only this account's flow logs can assume the flow log role, and it can only write logs",
        rationale: "The flow log service acts for all AWS customers. If the trust policy does not name the account, \
            another customer's flow logs can assume the role (a confused deputy). A wider policy grants more than \
            is needed, and a narrower one silently loses records.",
        fix: "kvctl verify flow-logs --fix rewrites the trust policy and the permissions.",
        example: "role kvstore-dev-role-flow-logs-us-east-1: its trust policy differs from the intended one",
        kinds: &[Kind::Role],
        ..FLOW_LOG
    },
];

/// Checks of the load balancer, its listener, targets and certificate.
pub(super) const LOAD_BALANCER: &[Check] = &[
    Check {
        id: "KV-LB-001",
        severity: Severity::High,
        title: "the load balancer exists",
        rationale: "It is the only entry point for clients outside the VPC.",
        fix: "kvctl verify load-balancer --fix creates it with its listener and rule; it gets a new DNS name.",
        example: "load balancer kvstore-dev-alb does not exist",
        kinds: &[Kind::Subnet, Kind::SecurityGroup, Kind::LoadBalancer],
        ..BALANCER
    },
    Check {
        id: "KV-LB-002",
        severity: Severity::Medium,
        title: "the load balancer is in every zone and has the specified scheme, security groups and attributes",
        rationale: "If it is missing from a zone, the failure of another zone can cut off all clients. An internal \
            one is unreachable from outside. A wrong security group admits the wrong sources, and the nodes' group \
            gives it a node's access. Malformed headers that are not dropped enable request smuggling. Without its \
            Route 53 record, clients cannot find it.",
        fix: "kvctl verify load-balancer --fix changes it in place; a change between internal and internet-facing \
            replaces it.",
        example: "load balancer kvstore-dev-alb: drop invalid headers is no, desired yes",
        kinds: &[Kind::Subnet, Kind::SecurityGroup, Kind::LoadBalancer],
        ..BALANCER
    },
    Check {
        id: "KV-LB-003",
        severity: Severity::High,
        title: "the load balancer listens with HTTPS on the API port",
        rationale: "Clients cannot connect if the port is wrong, and plain HTTP exposes tokens and values.",
        fix: "kvctl verify load-balancer --fix creates or updates the listener.",
        example: "listener kvstore-dev-listener-main-8080: protocol is HTTP, desired HTTPS",
        kinds: &[Kind::LoadBalancer, Kind::Certificate, Kind::Listener],
        ..BALANCER
    },
    Check {
        id: "KV-LB-004",
        severity: Severity::High,
        title: "the listener accepts only the specified TLS versions and ciphers",
        rationale: "Older policies accept TLS 1.0 and 1.1 and ciphers without forward secrecy: traffic recorded today \
            could be decrypted later.",
        fix: "kvctl verify load-balancer --fix sets the policy; clients that support only older versions are then \
            refused.",
        example: "listener kvstore-dev-listener-main-8080: tls policy is ELBSecurityPolicy-2016-08, desired \
            ELBSecurityPolicy-TLS13-1-2-2021-06",
        ..BALANCER
    },
    Check {
        id: "KV-LB-005",
        severity: Severity::High,
        title: "exactly the key-value paths are forwarded to the nodes",
        rationale: "An extra path exposes the nodes' admin API and metrics to the internet. A missing path or a rule \
            without a target makes client requests fail.",
        fix: "kvctl verify load-balancer --fix rewrites the rule and the target group.",
        example: "listener rule kvstore-dev-rule-main-8080-1: paths is /*, desired /v1/batch, /v1/kv*, /v1/terraform/*",
        kinds: &[Kind::Vpc, Kind::LoadBalancer, Kind::Listener, Kind::TargetGroup, Kind::ListenerRule],
        ..BALANCER
    },
    Check {
        id: "KV-LB-006",
        severity: Severity::Medium,
        title: "the target group checks /readyz with the specified timing",
        rationale: "A health check on another path keeps draining nodes in service or removes healthy ones. A longer \
            deregistration delay slows every restart, and a shorter one interrupts requests.",
        fix: "kvctl verify load-balancer --fix sets it.",
        example: "target group kvstore-dev-tg-nodes: health path is /, desired /readyz",
        kinds: &[Kind::TargetGroup],
        ..BALANCER
    },
    Check {
        id: "KV-LB-007",
        severity: Severity::High,
        title: "the load balancer has no unexpected listeners or rules",
        rationale: "An extra listener may use plain HTTP or forward every path, and a rule with a lower priority \
            number overrides the cluster's rule.",
        fix: "kvctl verify load-balancer --fix deletes it.",
        example: "listener rule main/8080/7 exists and is not part of the cluster",
        kinds: &[Kind::LoadBalancer, Kind::Listener, Kind::ListenerRule],
        ..BALANCER
    },
    Check {
        id: "KV-LB-008",
        severity: Severity::High,
        title: "exactly the cluster's instances are registered as targets",
        rationale: "An unregistered instance gets no traffic. A foreign instance receives client requests, including \
            their tokens.",
        fix: "kvctl verify load-balancer --fix registers and deregisters targets as needed.",
        example: "target registration kvstore-dev-target-nodes-a1-8080 does not exist",
        kinds: &[Kind::TargetGroup, Kind::Instance, Kind::TargetRegistration],
        ..BALANCER
    },
    Check {
        id: "KV-LB-009",
        severity: Severity::High,
        title: "the listener has the specified certificate, and it does not expire soon",
        rationale: "All clients fail at the same time if the certificate expires or has the wrong name.",
        fix: "kvctl verify load-balancer --fix imports a new one; if you supplied the certificate, renew it yourself.",
        example: "certificate kvstore-dev-cert-lb: ends soon is yes, desired no",
        kinds: &[Kind::LoadBalancer, Kind::Listener, Kind::Certificate],
        ..BALANCER
    },
    Check {
        id: "KV-LB-010",
        severity: Severity::High,
        title: "requests that match no rule get a 404 response",
        rationale: "A default action that forwards exposes every path of the nodes, including the admin API and metrics.",
        fix: "kvctl verify load-balancer --fix sets the default response.",
        example: "listener kvstore-dev-listener-main-8080: default status is none, desired 404",
        ..BALANCER
    },
];

/// Checks of instances and their disks, identities and secrets.
pub(super) const INSTANCES: &[Check] = &[
    Check {
        id: "KV-EC2-001",
        severity: Severity::High,
        title: "instances require a session token for their metadata (IMDSv2)",
        rationale: "Without session tokens, a single forged request (SSRF) can read the instance's credentials.",
        fix: "kvctl verify instances --fix requires tokens; nothing is restarted.",
        example: "instance kvstore-dev-node-a1: metadata tokens required is no, desired yes",
        ..INSTANCE
    },
    Check {
        id: "KV-EC2-002",
        severity: Severity::Critical,
        title: "no instance has a public address",
        rationale: "With a public address, one wrong rule exposes an instance that holds data to the internet.",
        fix: "kvctl verify instances --fix replaces the instance and keeps its data volume; or release the address \
            manually.",
        example: "instance kvstore-dev-node-a1: public address is yes, desired no",
        ..INSTANCE
    },
    Check {
        id: "KV-EC2-003",
        severity: Severity::High,
        title: "every data volume is encrypted",
        rationale: "Anyone who gets a copy or a snapshot of an unencrypted volume can read the data.",
        fix: "A volume cannot be encrypted in place. For one node at a time: stop the node, create an encrypted copy \
            of its volume with the same tags, and delete the old volume.",
        example: "volume kvstore-dev-vol-a1: encrypted is no, desired yes",
        kinds: &[Kind::Volume],
        ..INSTANCE
    },
    Check {
        id: "KV-EC2-004",
        severity: Severity::High,
        title: "every instance exists and is running",
        rationale: "Each missing or stopped instance leaves its partitions with one replica fewer.",
        fix: "kvctl verify instances --fix starts or creates it; its data volume is kept.",
        example: "instance kvstore-dev-node-a1: it is not running",
        kinds: &[Kind::Subnet, Kind::SecurityGroup, Kind::InstanceProfile, Kind::Instance],
        ..INSTANCE
    },
    Check {
        id: "KV-EC2-005",
        severity: Severity::Medium,
        title: "every instance has the specified subnet, type, address and user data",
        rationale: "An instance in the wrong zone can make a zone failure fatal. Peers cannot find an instance at the \
            wrong address, and a smaller instance falls behind.",
        fix: "kvctl cluster up replaces the instance where needed. An instance with different user data is kept; \
            kvctl rolling-restart updates its binary or settings.",
        example: "instance kvstore-dev-node-a1: type is m6i.xlarge, desired m6i.large",
        kinds: &[Kind::Subnet, Kind::SecurityGroup, Kind::Instance],
        ..INSTANCE
    },
    Check {
        id: "KV-EC2-006",
        severity: Severity::High,
        title: "every instance has its data volume, with the specified zone, size and type",
        rationale: "Data written to another disk is lost with the instance, and a full or slow volume stops the node.",
        fix: "kvctl verify instances --fix creates or grows the volume and attaches it; a volume never shrinks.",
        example: "volume attachment kvstore-dev-attachment-a1 does not exist",
        kinds: &[Kind::Instance, Kind::Volume, Kind::VolumeAttachment],
        ..INSTANCE
    },
    Check {
        id: "KV-EC2-007",
        severity: Severity::High,
        title: "instances have their IAM role, with exactly the specified policies",
        rationale: "An attacker who controls a node gets everything its role allows. A wider policy exposes other \
            secrets and services of the account, and a missing one stops instances from starting.",
        fix: "kvctl verify instances --fix rewrites the role, its policies and the instance profile.",
        example: "role kvstore-dev-role-nodes-us-east-1: policy read-secrets allows something else",
        kinds: &[Kind::Role, Kind::InstanceProfile, Kind::Instance],
        ..INSTANCE
    },
    Check {
        id: "KV-EC2-008",
        severity: Severity::Medium,
        title: "no unexpected instance is tagged as part of the cluster",
        rationale: "Such an instance costs money, holds cluster credentials, and may be an unmanaged member.",
        fix: "Keep it while it is in the ring, because it holds data. Otherwise kvctl cluster up --accept-outage \
            deletes it; its data volume is kept.",
        example: "instance kvstore-dev-node-d1 exists and is not part of the cluster",
        ..INSTANCE
    },
    Check {
        id: "KV-EC2-009",
        severity: Severity::High,
        title: "all secrets and certificates for an instance's first boot exist, and the secrets are encrypted",
        rationale: "A replacement instance cannot start without them, and anyone who can list parameters can read an \
            unencrypted secret.",
        fix: "kvctl cluster up writes what is missing; kvctl rolling-restart --certs replaces keys that were readable.",
        example: "parameter /kvstore-dev/tokens: secure is no, desired yes",
        kinds: &[Kind::Parameter],
        ..INSTANCE
    },
];
