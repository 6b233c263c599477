//! Checks of tags: the cluster's own, names, the one manager, duplicates and orphans.
//!
//! Tags that others added are their business. What has a name of ours and no tag of ours is reported by the first check,
//! because its owner cannot be known.

use std::collections::BTreeSet;

use super::drift::{changes, foreign, judge, keys};
use super::owners::{self, Owner};
use crate::plan::{Kept, Second};
use crate::resource::{Kind, MANAGED_BY};
use crate::verify::check::{Check, Context, Topic};
use crate::verify::defects::ResourceDefect;
use crate::verify::finding::{Finding, Severity, Subject};

const TAG: Check = Check::base(Topic::Tags, &Kind::ALL, judge);

/// All of them, by id.
pub(super) const CHECKS: &[Check] = &[
    Check {
        id: "KV-TAG-001",
        severity: Severity::Low,
        title: "every resource carries the cluster's tags",
        rationale: "A resource is the cluster's because its tags say so: without them it is neither changed nor \
            deleted with the cluster, is not found in the bill, and kvctl refuses to touch it.",
        fix: "kvctl verify tags --fix sets them. What has a name of ours and no tag kvstore:cluster is tagged or \
            renamed by its owner.",
        example: "subnet kvstore-dev-subnet-private-us-east-1a: tag Environment is none, desired dev",
        run: wrong,
        ..TAG
    },
    Check {
        id: "KV-TAG-002",
        severity: Severity::Low,
        title: "every resource has its name",
        rationale: "People choose by name in the console, at night; a wrong one is the start of deleting the wrong \
            thing.",
        fix: "kvctl verify tags --fix sets it.",
        example: "vpc kvstore-dev-vpc: tag Name is old, desired kvstore-dev-vpc",
        ..TAG
    },
    Check {
        id: "KV-TAG-003",
        severity: Severity::Medium,
        title: "the cluster has one manager, and everything says which",
        rationale: "Two engines that both believe the cluster is theirs undo each other's changes, or delete what the \
            other made.",
        fix: "Decide for one: kvctl cluster adopt --engine sdk, or --engine terraform, changes all of them to it.",
        example: "2 of 80 resources say terraform, all others kvctl",
        run: managers,
        ..TAG
    },
    Check {
        id: "KV-TAG-004",
        severity: Severity::Medium,
        title: "no resource is there twice",
        rationale: "A lost reply makes the next run create a second one, which costs money and confuses whoever looks \
            it up; the planner keeps the one in use.",
        fix: "kvctl verify tags --fix deletes the second one.",
        example: "vpc vpc-0b2 is a second kvstore-dev-vpc; vpc-0a1 is kept",
        run: duplicates,
        ..TAG
    },
    Check {
        id: "KV-TAG-005",
        severity: Severity::Medium,
        title: "nothing says it is the cluster's that nobody wants",
        rationale: "What is left over costs money and is trusted by those who go by tags.",
        fix: "kvctl verify tags --fix deletes it; volumes and parameters are never deleted so: look at them, then \
            delete them by hand.",
        example: "elastic ip kvstore-dev-eip-us-east-1d exists and is not part of the cluster",
        ..TAG
    },
];

fn wrong(check: &Check, context: &Context<'_>) -> Vec<Finding> {
    let taken = foreign(context).map(|(key, name, id, why)| {
        let defect = ResourceDefect::NameTaken { kind: key.kind, name, why };
        let subject = Subject { kind: Some(key.kind), id: id.to_owned(), name: name.to_owned() };
        let finding = check.finding(subject, &[format!("{key}/foreign")], &defect);
        Finding { severity: Severity::High, because: vec![id.to_owned()], ..finding }
    });
    taken.chain(judge(check, context)).collect()
}

/// One finding for all resources that name another manager than the rest, one for all that name none. Which of two
/// managers is the right one is for people to say, so the first is never repaired by kvctl.
fn managers(check: &Check, context: &Context<'_>) -> Vec<Finding> {
    let owned = |owner| owner == Owner::Check(check.id);
    let of = |kept| changes(context, kept, &owned).first().map(|change| (kept, change.from.as_str()));
    let odd: Vec<(&Kept<'_>, &str)> = context.compared.kept.values().filter_map(of).collect();
    let (silent, other): (Vec<_>, Vec<_>) =
        odd.into_iter().partition(|(kept, _)| !kept.found.tags.contains_key(MANAGED_BY));
    let total = context.compared.kept.len();
    let of_cluster = |all: &[(&Kept<'_>, &str)], what: &str, defect: &ResourceDefect<'_>| {
        let (first, _) = all.first()?;
        let thing = format!("{}/{what}", context.network.cluster());
        let because = all.iter().map(|(kept, _)| kept.found.id.clone()).collect();
        Some(Finding { because, ..check.finding(Subject::kept(first), &[thing], defect) })
    };
    let names: BTreeSet<&str> = other.iter().map(|(_, manager)| *manager).collect();
    let defect = ResourceDefect::OtherManagers { count: other.len(), total, managers: names.into_iter().collect() };
    let mut all: Vec<Finding> = of_cluster(&other, "writers", &defect).into_iter().collect();
    let defect = ResourceDefect::NoManager { count: silent.len(), total };
    all.extend(of_cluster(&silent, "no-writer", &defect).map(|finding| {
        let desired = silent.iter().map(|(kept, _)| kept.resource.key.clone()).collect();
        Finding { desired, severity: Severity::Low, ..finding }
    }));
    all
}

/// Of several with the same role the planner keeps the one in use; the others are reported here. The same packets allowed
/// twice are no duplicates in this sense.
fn duplicates(check: &Check, context: &Context<'_>) -> Vec<Finding> {
    let keys = keys(context);
    let owned = |second: &&Second<'_>| owners::of_second(second.found.kind()) == Owner::Check(check.id);
    let reported = |second: &Second<'_>| {
        let (kind, found, kept) = (second.found.kind(), second.found, second.kept);
        let key = keys.get(&(kind, kept.id.as_str()))?;
        let defect = ResourceDefect::Duplicate { found, kept };
        let subject = Subject::named(found, &kept.name);
        Some(Finding { because: vec![found.id.clone()], ..check.finding(subject, &[format!("{key}/second")], &defect) })
    };
    context.compared.seconds.iter().filter(owned).filter_map(reported).collect()
}
