//! The table of security group checks.
//!
//! `extra` classifies traffic that is allowed but not intended, and `missing` traffic that is intended but blocked.
//! Each class maps to one check, so one defect gives one finding. The other checks are functions in `members` (which
//! interfaces have which group), `extra_groups` (what further groups open), `denied` (what they must not open), `groups`
//! (how groups and rules are written) and `isolation` (each group on its own).

mod analysis;
mod denied;
mod extra;
mod extra_groups;
mod groups;
mod isolation;
mod members;
mod missing;
mod world;

use crate::resource::Kind;
use crate::verify::check::{Check, Topic};
use crate::verify::finding::Severity;
use crate::verify::snapshot::SnapshotQuery;

/// The resource kinds that the traffic checks need.
const RULE_KINDS: &[Kind] = &[Kind::SecurityGroup, Kind::SecurityGroupRule];
/// The resource kinds that the group attachment checks need.
const ATTACHMENT_KINDS: &[Kind] = &[Kind::SecurityGroup, Kind::SecurityGroupRule, Kind::Instance, Kind::LoadBalancer];

const BASE_EXTRA_CHECK: Check = Check::base(Topic::SgRules, RULE_KINDS, extra::findings);
const BASE_MISSING_CHECK: Check = Check::base(Topic::SgRules, RULE_KINDS, missing::findings);
const BASE_ATTACHMENT_CHECK: Check = Check::base(Topic::SgRules, ATTACHMENT_KINDS, members::check_missing_attachments);

const REQUIRED_FLOW: Check = Check {
    id: "KV-SG-001",
    severity: Severity::High,
    title: "Security groups allow all intended inbound traffic",
    rationale: "Nodes that cannot reach each other lose quorum, and clients that cannot reach them see an outage.",
    fix: "authorise the listed rule",
    example: "nodes needs tcp/7946 from kvstore-dev-sg-nodes, and not all of it passes; tcp 10.0.0.11:40000 -> \
        10.0.32.11:7946 is dropped",
    ..BASE_MISSING_CHECK
};

const WIDER_THAN_INTENDED: Check = Check {
    id: "KV-SG-002",
    severity: Severity::Medium,
    title: "No security group allows more than intended",
    rationale: "Every extra port or address is an unmanaged way into the cluster.",
    fix: "revoke the listed rules; if they are intended, add them to `rules` in cluster.yaml",
    example: "10.0.0.0/8 may reach tcp/8080 of nodes",
    ..BASE_EXTRA_CHECK
};

const ADMINISTRATION: Check = Check {
    id: "KV-SG-003",
    severity: Severity::High,
    title: "No remote administration port is open",
    rationale: "SSH, RDP, WinRM, Telnet and VNC are under constant attack wherever they are reachable. Use Session \
        Manager to access these instances.",
    fix: "revoke the listed rules and use `aws ssm start-session`",
    example: "the internet may reach tcp/22 of nodes; tcp 203.0.113.9:40000 -> 10.0.0.11:22 passes",
    ..BASE_EXTRA_CHECK
};

const WORLD_OPEN: Check = Check {
    id: "KV-SG-004",
    severity: Severity::Critical,
    title: "The internet can reach only the intended ports",
    rationale: "An exposed node port is a direct route to reading and writing the data.",
    fix: "revoke all the listed rules",
    example: "the internet may reach tcp/7946 of nodes by 0.0.0.0/1 and 128.0.0.0/1; tcp 203.0.113.9:40000 -> \
        10.0.0.11:7946 passes",
    ..BASE_EXTRA_CHECK
};

const BLOCKED_EGRESS: Check = Check {
    id: "KV-SG-005",
    severity: Severity::High,
    title: "Security groups allow all intended outbound traffic",
    rationale: "If the receiver allows a connection but the sender's outbound rules do not, the cluster works only \
        partly, which is hard to diagnose.",
    fix: "authorise the listed outbound rule",
    example: "nodes needs all to 0.0.0.0/0, and not all of it passes; tcp 10.0.0.11:40000 -> 10.0.32.11:7946 is \
        dropped",
    ..BASE_MISSING_CHECK
};

const GOSSIP: Check = Check {
    id: "KV-SG-006",
    severity: Severity::High,
    title: "Gossip (UDP) is allowed wherever replication (TCP) is",
    rationale: "Without gossip, each node considers the others down even though their TCP connections work.",
    fix: "authorise the listed UDP rule",
    example: "nodes needs udp/7947 from kvstore-dev-sg-nodes, and not all of it passes; udp 10.0.0.11:40000 -> \
        10.0.32.11:7947 is dropped",
    ..BASE_MISSING_CHECK
};

const IPV6: Check = Check {
    id: "KV-SG-007",
    severity: Severity::High,
    title: "No rule allows inbound IPv6",
    rationale: "IPv6 addresses are public, so a rule for ::/0 opens the port to the internet whatever the IPv4 rules say.",
    fix: "revoke the listed rules",
    example: "::/0 may reach tcp/8080 of nodes",
    ..BASE_EXTRA_CHECK
};

const FOREIGN_REFERENCE: Check = Check {
    id: "KV-SG-009",
    severity: Severity::High,
    title: "No rule allows a security group from outside the cluster",
    rationale: "Anyone who can add an instance to that group gains access, without the consent of the cluster's operators.",
    fix: "revoke the listed rules; if the access is intended, add the addresses to `rules` in cluster.yaml",
    example: "group jenkins may reach tcp/7946 of nodes; tcp 10.0.96.20:40000 -> 10.0.0.11:7946 passes",
    ..BASE_EXTRA_CHECK
};

const ALL_PORTS_OPEN: Check = Check {
    id: "KV-SG-016",
    severity: Severity::High,
    title: "No unintended rule allows all ports or all protocols",
    rationale: "Such rules are often left over from debugging, and they expose every service that is started later.",
    fix: "authorise the intended rules first, then revoke the listed ones",
    example: "10.0.0.0/16 may reach tcp/1-65535 of nodes; tcp 10.0.0.4:40000 -> 10.0.0.11:1 passes",
    ..BASE_EXTRA_CHECK
};

const PREFIX_LIST: Check = Check {
    id: "KV-SG-017",
    severity: Severity::Medium,
    title: "Every rule is readable, and no prefix list allows more than intended",
    rationale: "The owner of a prefix list can change its entries without any change to the security group.",
    fix: "revoke the listed rules; if the access is intended, add the addresses to `rules` in cluster.yaml",
    example: "a prefix list may reach tcp/8080 of nodes; tcp 203.0.113.9:40000 -> 10.0.0.11:8080 passes",
    run: extra::check_prefix_lists,
    ..BASE_EXTRA_CHECK
};

const ICMP: Check = Check {
    id: "KV-SG-018",
    severity: Severity::Medium,
    title: "ICMP is allowed only where intended",
    rationale: "Ping and redirects reveal which hosts exist. ICMP errors for established connections pass without a rule.",
    fix: "revoke the listed rules",
    example: "0.0.0.0/0 may reach icmp/all of nodes",
    ..BASE_EXTRA_CHECK
};

const GROUP_IN_ISOLATION: Check = Check {
    id: "KV-SG-024",
    severity: Severity::Low,
    title: "Every security group is correct on its own, regardless of other attached groups",
    rationale: "An instance can have several groups, and any one of them can allow a packet. A rule in the wrong \
        group, or one that refers to the wrong group, breaks as soon as an instance has only one of them.",
    fix: "authorise the listed rules, and revoke the extra ones",
    example: "nodes has no rule of its own for all to 0.0.0.0/0: only another group of the same instances allows it",
    run: isolation::check_groups_in_isolation,
    ..BASE_EXTRA_CHECK
};

/// All security group checks, sorted by id.
pub(super) const CHECKS: &[Check] = &[
    REQUIRED_FLOW,
    WIDER_THAN_INTENDED,
    ADMINISTRATION,
    WORLD_OPEN,
    BLOCKED_EGRESS,
    GOSSIP,
    IPV6,
    Check {
        id: "KV-SG-008",
        severity: Severity::Medium,
        title: "Every security group that a rule refers to exists",
        rationale: "A rule that refers to a deleted group allows nothing, so the traffic it was written for may be blocked.",
        fix: "revoke the rule, and authorise a replacement if the traffic is still needed",
        example: "a rule of nodes for tcp/7946 names a group that does not exist",
        queries: &[SnapshotQuery::Groups],
        run: groups::check_stale_references,
        ..BASE_EXTRA_CHECK
    },
    FOREIGN_REFERENCE,
    Check {
        id: "KV-SG-010",
        severity: Severity::Info,
        title: "No rule is redundant",
        rationale: "A redundant rule hides the one that matters, and keeps the flow open when that one is revoked.",
        fix: "revoke the rule",
        example: "a rule of nodes for tcp/8080 from 10.0.0.0/17 is redundant",
        run: groups::check_redundant_rules,
        ..BASE_EXTRA_CHECK
    },
    Check {
        id: "KV-SG-011",
        severity: Severity::Medium,
        title: "The VPC's default security group has no rules",
        rationale: "Anything launched without a security group gets the default one, so its rules grant access that \
            was never reviewed.",
        fix: "revoke all its rules",
        example: "the network's default group has 2 rules",
        run: groups::check_default_group,
        ..BASE_EXTRA_CHECK
    },
    Check {
        id: "KV-SG-012",
        severity: Severity::Medium,
        title: "The cluster's security groups are attached only to its own interfaces",
        rationale: "Rules refer to groups, so any interface in the nodes' group gets a node's access.",
        fix: "detach the group from that interface; kvctl does not change resources that do not belong to the cluster",
        example: "nodes is attached to eni-0a1 (10.0.96.20, i-0b2), which is not the cluster's",
        queries: &[SnapshotQuery::Interfaces],
        run: members::check_foreign_interfaces,
        ..BASE_ATTACHMENT_CHECK
    },
    Check {
        id: "KV-SG-013",
        severity: Severity::High,
        title: "No instance or load balancer has an unexpected security group",
        rationale: "The rules of all groups on an interface add up, so one permissive group defeats the others.",
        fix: "detach the group from the instance or load balancer",
        example: "node-a1 has launch-wizard-1 attached, which is not intended",
        run: members::check_extra_attachments,
        ..BASE_ATTACHMENT_CHECK
    },
    Check {
        id: "KV-SG-014",
        severity: Severity::High,
        title: "Every instance and load balancer has its security groups",
        rationale: "A node without the nodes' group is unreachable, and the other nodes drop its traffic.",
        fix: "attach the group to the instance or load balancer",
        example: "node-a1 lacks kvstore-dev-sg-nodes",
        ..BASE_ATTACHMENT_CHECK
    },
    Check {
        id: "KV-SG-015",
        severity: Severity::Low,
        title: "Every security group has room for more rules",
        rationale: "AWS rejects rules beyond the quota, which makes a change fail part-way.",
        fix: "merge rules: use wider ranges, or one group instead of many addresses",
        example: "nodes has 58 rules in; the usual quota is 60",
        run: groups::check_rule_quota,
        ..BASE_EXTRA_CHECK
    },
    ALL_PORTS_OPEN,
    PREFIX_LIST,
    ICMP,
    Check {
        id: "KV-SG-019",
        severity: Severity::Info,
        title: "Rules allow cluster members by security group, not by address",
        rationale: "With per-address rules a new node is locked out, and the address of a removed node stays open.",
        fix: "authorise the group, then revoke the addresses",
        example: "nodes allows tcp/7946 per address, so a new node would be locked out",
        run: groups::check_per_address_rules,
        ..BASE_EXTRA_CHECK
    },
    Check {
        id: "KV-SG-020",
        severity: Severity::Info,
        title: "Every rule has a description",
        rationale: "During an incident, the description is often the only record of why a rule exists.",
        fix: "change the description",
        example: "security-group-rule/nodes/in/tcp/8080/10.0.0.0/16 has no description",
        run: groups::check_descriptions,
        ..BASE_EXTRA_CHECK
    },
    Check {
        id: "KV-SG-021",
        severity: Severity::Medium,
        title: "The cluster has no leftover security groups",
        rationale: "A leftover group looks meaningful and may be attached to a new instance by mistake.",
        fix: "delete the group",
        example: "kvstore-dev-sg-old is tagged as the cluster's (old) but is not in the specification",
        run: groups::check_orphaned_groups,
        ..BASE_EXTRA_CHECK
    },
    Check {
        id: "KV-SG-022",
        severity: Severity::High,
        title: "Every security group of the cluster exists",
        rationale: "Without its group, a resource cannot be launched or falls back to the default group.",
        fix: "create the group",
        example: "kvstore-dev-sg-monitoring does not exist",
        run: groups::check_missing_groups,
        ..BASE_EXTRA_CHECK
    },
    Check {
        id: "KV-SG-023",
        severity: Severity::Info,
        title: "Every rule has exactly the specified form",
        rationale: "Equivalent rules allow the same traffic, but tools that compare rule by rule, such as Terraform, \
            see a difference and revert it.",
        fix: "authorise the desired rule, then revoke the others",
        example: "security-group-rule/nodes/in/tcp/8080/10.0.0.0/16 is missing, but other rules allow its traffic",
        run: groups::check_equivalent_rules,
        ..BASE_EXTRA_CHECK
    },
    GROUP_IN_ISOLATION,
    Check {
        id: "KV-SG-025",
        severity: Severity::Critical,
        title: "No extra security group opens a port of the cluster to the internet",
        rationale: "The owner of an extra group can change its rules at any time. Accepting the group (KV-SG-013) \
            therefore does not accept this finding.",
        fix: "revoke or narrow the listed rules, or detach the group",
        example: "the internet (0.0.0.0/0) may reach tcp/7946 of node-a1 through company-scanner",
        queries: &[SnapshotQuery::Groups],
        run: extra_groups::check_internet_access,
        ..BASE_ATTACHMENT_CHECK
    },
    Check {
        id: "KV-SG-026",
        severity: Severity::High,
        title: "No extra security group or prefix list allows what a row of `denied` forbids",
        rationale: "Their owners can change them at any time. Accepting the group (KV-SG-013) or the list (KV-SG-017) \
            therefore does not accept this finding.",
        fix: "revoke or narrow the listed rules, or detach the group",
        example: "company-scanner lets traffic reach node-a1 that cluster.yaml denies: no remote shell",
        run: denied::check_denied_rows,
        ..BASE_ATTACHMENT_CHECK
    },
];
