//! Checks of security groups: the table.
//!
//! What passes and should not is classified once (`extra`), what should pass and does not once (`missing`), so that one
//! defect is one finding; their checks are rows with a name, which a class chooses. The others have a function in
//! `members` (who carries which group), `groups` (how groups and rules are written) or `alone` (each by itself).

mod alone;
mod extra;
mod groups;
mod judged;
mod members;
mod missing;
mod world;

use crate::resource::Kind;
use crate::verify::check::{Check, Topic};
use crate::verify::finding::Severity;
use crate::verify::snapshot::Query;

/// What every check of packets must have seen.
const GROUPS: &[Kind] = &[Kind::SecurityGroup, Kind::SecurityGroupRule];
/// What every check of who carries which group must have seen.
const CARRIERS: &[Kind] = &[Kind::SecurityGroup, Kind::Instance];

const EXTRA: Check = Check::base(Topic::SgRules, GROUPS, extra::findings);
const MISSING: Check = Check::base(Topic::SgRules, GROUPS, missing::findings);
const CARRIER: Check = Check::base(Topic::SgRules, CARRIERS, members::lacking);

const REQUIRED_FLOW: Check = Check {
    id: "KV-SG-001",
    severity: Severity::High,
    title: "Every intended packet is admitted by some rule",
    rationale: "A cluster that may not talk loses quorum; clients that may not reach it see an outage.",
    fix: "authorise the rule that is named",
    example: "nodes needs tcp/7946 from kvstore-dev-sg-nodes, and not all of it passes; tcp 10.0.0.11:40000 -> \
        10.0.32.11:7946 is dropped",
    ..MISSING
};

const WIDER: Check = Check {
    id: "KV-SG-002",
    severity: Severity::Medium,
    title: "No group admits more than is intended",
    rationale: "Every additional port and address is one more way in, and nobody looks after it.",
    fix: "revoke the rules that are named; if it is meant, write it into `rules` of cluster.yaml",
    example: "10.0.0.0/8 may reach tcp/8080 of nodes",
    ..EXTRA
};

const ADMINISTRATION: Check = Check {
    id: "KV-SG-003",
    severity: Severity::High,
    title: "Nobody reaches a port of remote administration",
    rationale: "SSH, RDP, WinRM, Telnet and VNC are tried by everybody who finds them, all day; instances here are \
        reached through the session manager.",
    fix: "revoke the rules that are named and use `aws ssm start-session`",
    example: "the internet may reach tcp/22 of nodes; tcp 203.0.113.9:40000 -> 10.0.0.11:22 passes",
    ..EXTRA
};

const WORLD_OPEN: Check = Check {
    id: "KV-SG-004",
    severity: Severity::Critical,
    title: "The internet reaches only what is intended",
    rationale: "The nodes trust who reaches their ports: whoever does may read and write the data.",
    fix: "revoke all the rules that are named",
    example: "the internet may reach tcp/7946 of nodes by 0.0.0.0/1 and 128.0.0.0/1; tcp 203.0.113.9:40000 -> \
        10.0.0.11:7946 passes",
    ..EXTRA
};

const ONE_WAY: Check = Check {
    id: "KV-SG-005",
    severity: Severity::High,
    title: "Whoever is admitted by a peer may send to it",
    rationale: "A cluster in which one side cannot open what the other admits works half: such failures are found \
        last.",
    fix: "authorise the outgoing rule that is named",
    example: "nodes needs all to 0.0.0.0/0, and not all of it passes; tcp 10.0.0.11:40000 -> 10.0.32.11:7946 is \
        dropped",
    ..MISSING
};

const GOSSIP: Check = Check {
    id: "KV-SG-006",
    severity: Severity::High,
    title: "Membership by UDP passes wherever replication by TCP does",
    rationale: "Without gossip each node takes all others for dead, while their connections work.",
    fix: "authorise the UDP rule that is named",
    example: "nodes needs udp/7947 from kvstore-dev-sg-nodes, and not all of it passes; udp 10.0.0.11:40000 -> \
        10.0.32.11:7947 is dropped",
    ..MISSING
};

const IPV6: Check = Check {
    id: "KV-SG-007",
    severity: Severity::High,
    title: "Nothing is admitted by IPv6",
    rationale: "An IPv6 address is public by itself: ::/0 is the world, beside every careful IPv4 rule.",
    fix: "revoke the rules that are named",
    example: "::/0 may reach tcp/8080 of nodes",
    ..EXTRA
};

const FOREIGN_REFERENCE: Check = Check {
    id: "KV-SG-009",
    severity: Severity::High,
    title: "No rule admits the members of a group that is not the cluster's",
    rationale: "Whoever may put an instance into that group lets it in, and nobody of this cluster is asked.",
    fix: "revoke the rules that are named; if it is meant, write the addresses into `rules` of cluster.yaml",
    example: "group jenkins may reach tcp/7946 of nodes; tcp 10.0.96.20:40000 -> 10.0.0.11:7946 passes",
    ..EXTRA
};

const EVERYTHING: Check = Check {
    id: "KV-SG-016",
    severity: Severity::High,
    title: "No rule admits all ports or all protocols beyond the intent",
    rationale: "Such a rule is made to try something and stays: every service that is ever started is open through it.",
    fix: "authorise what is intended first, then revoke the rules that are named",
    example: "10.0.0.0/16 may reach tcp/1-65535 of nodes; tcp 10.0.0.4:40000 -> 10.0.0.11:1 passes",
    ..EXTRA
};

const PREFIX_LIST: Check = Check {
    id: "KV-SG-017",
    severity: Severity::Medium,
    title: "Every rule can be read, and no prefix list admits more than is intended",
    rationale: "The entries of a list change without any change of the group, by whoever owns the list.",
    fix: "revoke the rules that are named; if it is meant, write the addresses into `rules` of cluster.yaml",
    example: "a prefix list may reach tcp/8080 of nodes; tcp 203.0.113.9:40000 -> 10.0.0.11:8080 passes",
    run: extra::lists,
    ..EXTRA
};

const ICMP: Check = Check {
    id: "KV-SG-018",
    severity: Severity::Medium,
    title: "ICMP is admitted only where intended",
    rationale: "Ping and redirects tell who is there; errors of known connections pass without any rule.",
    fix: "revoke the rules that are named",
    example: "0.0.0.0/0 may reach icmp/all of nodes",
    ..EXTRA
};

const ALONE: Check = Check {
    id: "KV-SG-024",
    severity: Severity::Low,
    title: "Every group is as intended by itself, whatever else its wearers carry",
    rationale: "Instances carry several groups, and each packet needs the consent of one. A rule that stands in the \
        wrong group, or names the wrong one, shows when somebody wears only one of them.",
    fix: "authorise the rules that are named, and revoke those that are too many",
    example: "nodes has no rule of its own for all to 0.0.0.0/0: another group of the same instances has",
    run: alone::alone,
    ..EXTRA
};

/// All of them, by id.
pub(super) const CHECKS: &[Check] = &[
    REQUIRED_FLOW,
    WIDER,
    ADMINISTRATION,
    WORLD_OPEN,
    ONE_WAY,
    GOSSIP,
    IPV6,
    Check {
        id: "KV-SG-008",
        severity: Severity::Medium,
        title: "Every group that a rule names exists",
        rationale: "The rule admits nobody, though somebody once needed it; and it blocks nothing that it seems to \
            guard.",
        fix: "revoke the rule, and authorise what it was for if that is missing",
        example: "a rule of nodes for tcp/7946 names a group that does not exist",
        queries: &[Query::Groups],
        run: groups::stale_reference,
        ..EXTRA
    },
    FOREIGN_REFERENCE,
    Check {
        id: "KV-SG-010",
        severity: Severity::Info,
        title: "No rule is redundant",
        rationale: "A rule that changes nothing hides the one that decides, and keeps the flow open when that one is \
            revoked.",
        fix: "revoke the rule",
        example: "a rule of nodes for tcp/8080 from 10.0.0.0/17 changes nothing",
        run: groups::redundant_rules,
        ..EXTRA
    },
    Check {
        id: "KV-SG-011",
        severity: Severity::Medium,
        title: "The default group of the network has no rules",
        rationale: "Whatever is started without a group of its own gets the default one: with rules it may talk, and \
            nobody decided that.",
        fix: "revoke all its rules",
        example: "the network's default group has 2 rules",
        run: groups::default_group,
        ..EXTRA
    },
    Check {
        id: "KV-SG-012",
        severity: Severity::Medium,
        title: "Our groups guard only our interfaces",
        rationale: "Rules name groups: whoever is in the nodes' group is taken for a node.",
        fix: "take the group off that interface; kvctl touches nothing that is not the cluster's",
        example: "nodes guards eni-0a1 (10.0.96.20, i-0b2), which is not the cluster's",
        queries: &[Query::Interfaces],
        run: members::unmanaged,
        ..CARRIER
    },
    Check {
        id: "KV-SG-013",
        severity: Severity::High,
        title: "No instance carries a group that is not desired there",
        rationale: "A group adds its rules to all others of an interface: one that lets everything in undoes them.",
        fix: "take the group off the instance",
        example: "node-a1 carries launch-wizard-1, which nobody wants there",
        run: members::unwanted,
        ..CARRIER
    },
    Check {
        id: "KV-SG-014",
        severity: Severity::High,
        title: "Every instance carries its groups",
        rationale: "A node without the nodes' group is reached by nobody, and no other node takes what it sends.",
        fix: "put the group on the instance",
        example: "node-a1 lacks kvstore-dev-sg-nodes",
        ..CARRIER
    },
    Check {
        id: "KV-SG-015",
        severity: Severity::Low,
        title: "Every group has room for more rules",
        rationale: "The cloud refuses the rule too many in the middle of a change.",
        fix: "summarise rules: wider ranges, or one group instead of many addresses",
        example: "nodes has 58 rules in; the usual quota is 60",
        run: groups::nearly_full,
        ..EXTRA
    },
    EVERYTHING,
    PREFIX_LIST,
    ICMP,
    Check {
        id: "KV-SG-019",
        severity: Severity::Info,
        title: "Members of a group are admitted by their group",
        rationale: "The next node has another address: it is left out, or an address that is no longer a node's stays \
            open.",
        fix: "authorise the group, then revoke the addresses",
        example: "nodes admits tcp/7946 by single addresses: a new node is left out",
        run: groups::one_by_one,
        ..EXTRA
    },
    Check {
        id: "KV-SG-020",
        severity: Severity::Info,
        title: "Every rule says what it is for",
        rationale: "Whoever reads the rules at night has only their descriptions.",
        fix: "change the description",
        example: "security-group-rule/nodes/in/tcp/8080/10.0.0.0/16 says nothing of itself",
        run: groups::description,
        ..EXTRA
    },
    Check {
        id: "KV-SG-021",
        severity: Severity::Medium,
        title: "Every group of the cluster is desired",
        rationale: "A leftover group is taken for one that means something, and is put on the next instance.",
        fix: "delete the group",
        example: "kvstore-dev-sg-old is tagged as the cluster's (old), and nobody wants it",
        run: groups::orphans,
        ..EXTRA
    },
    Check {
        id: "KV-SG-022",
        severity: Severity::High,
        title: "Every group of the cluster exists",
        rationale: "What no group guards cannot be started, or is started with the default group.",
        fix: "make the group",
        example: "kvstore-dev-sg-monitoring does not exist",
        run: groups::missing,
        ..EXTRA
    },
    Check {
        id: "KV-SG-023",
        severity: Severity::Info,
        title: "Every desired rule is written as desired",
        rationale: "The same packets pass; whoever compares rows, as Terraform does, sees a difference and writes it \
            back.",
        fix: "authorise the desired rule, then revoke the others",
        example: "security-group-rule/nodes/in/tcp/8080/10.0.0.0/16 is not there, and its packets pass by other rules",
        run: groups::other_words,
        ..EXTRA
    },
    ALONE,
];
