//! The checks of `kvctl verify sg-rules --all-groups`, as `kvctl explain` shows them.
//!
//! Each open packet is reported by the check of its port, so a wide range appears under several checks.

use crate::verify::check::Topic;
use crate::verify::explanation::Explanation;
use crate::verify::finding::Severity;

pub(super) const ALL: [Explanation; 8] =
    [ADMINISTRATION, DATABASE, OTHER_PORT, WEB, LIMITED_SOURCES, DENIED, RULES_ARE_KNOWN, INPUT_IS_COMPLETE];

pub(super) const ADMINISTRATION: Explanation = Explanation {
    id: "KV-OPEN-001",
    topic: Topic::SgRules,
    severity: Severity::High,
    title: "No administration port is open to the internet",
    rationale: "Scanners find an open SSH, RDP or Docker port within minutes, and then try passwords and exploits.",
    fix: "limit the rules to your own addresses, or remove them and use Session Manager",
    example: "the internet (0.0.0.0/1, 128.0.0.0/1) may reach tcp/22 (SSH) of bastion; the packet arrives at eni-0a1",
};

pub(super) const DATABASE: Explanation = Explanation {
    id: "KV-OPEN-002",
    title: "No database port is open to the internet",
    rationale: "One weak password or unpatched flaw then exposes all data. Some databases have no password by default. \
        The finding is critical if a resource with a public address uses the group, and nothing is known to stop the packet.",
    fix: "allow only the security group of the database's clients",
    example: "the internet (0.0.0.0/0) may reach tcp/5400-5500 (PostgreSQL, Redshift) of db; no interface uses the group",
    ..ADMINISTRATION
};

pub(super) const OTHER_PORT: Explanation = Explanation {
    id: "KV-OPEN-003",
    severity: Severity::Medium,
    title: "No other port is open to the internet",
    rationale: "Dashboards, metrics and application servers on such ports often have no TLS and no authentication.",
    fix: "put the service behind a load balancer or limit the sources; if it is meant to be public, add a waiver",
    example: "the internet (0.0.0.0/0) may reach tcp/9090 of monitoring; the packet arrives at eni-0a1",
    ..ADMINISTRATION
};

pub(super) const WEB: Explanation = Explanation {
    id: "KV-OPEN-004",
    severity: Severity::Info,
    title: "HTTP, HTTPS and ICMP from the internet are listed",
    rationale: "These are usually meant to be public. The list lets you confirm that.",
    fix: "nothing, if the service is meant to be public",
    example: "the internet (0.0.0.0/0) may reach tcp/443 of web; the packet arrives at eni-0a1",
    ..ADMINISTRATION
};

pub(super) const LIMITED_SOURCES: Explanation = Explanation {
    id: "KV-OPEN-005",
    severity: Severity::Info,
    title: "Access from specific public addresses is listed",
    rationale: "An office or a partner may give up an address, and the rule then admits its next owner. \
        The severity is higher for very large blocks, which are usually typing mistakes.",
    fix: "nothing, if these addresses are still yours or your partners'",
    example: "198.51.100.0/24 may reach tcp/22 (SSH) of bastion; the packet arrives at eni-0a1",
    ..ADMINISTRATION
};

pub(super) const DENIED: Explanation = Explanation {
    id: "KV-OPEN-006",
    title: "No rule allows what a row of `denied` forbids",
    rationale: "The rows state your own policy, which may also cover private addresses and other security groups.",
    fix: "remove or narrow the rules, or change the row",
    example: "db allows tcp/5432 from 10.9.0.0/16, which is denied: staging must not reach production",
    ..ADMINISTRATION
};

pub(super) const RULES_ARE_KNOWN: Explanation = Explanation {
    id: "KV-OPEN-007",
    severity: Severity::Medium,
    title: "The ports and sources of every inbound rule are known",
    rationale: "A value that is known only after the apply, or a prefix list that cannot be read, may open a port. \
        The finding has the severity of the worst case.",
    fix: "verify the state or the account after the apply",
    example: "could not be determined: aws_security_group.web.ingress[0].cidr_blocks is not known",
    ..ADMINISTRATION
};

pub(super) const INPUT_IS_COMPLETE: Explanation = Explanation {
    id: "KV-OPEN-008",
    title: "The input is complete",
    rationale: "A failed, missing or targeted plan, an empty state and one page of a listing all leave out groups that may be open.",
    fix: "check a complete plan, state or listing",
    example: "could not be determined: planning failed, so the plan lacks resources",
    ..ADMINISTRATION
};
