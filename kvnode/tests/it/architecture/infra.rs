//! The import rules of `infra`.

use super::imports::{ImportRules, assert_no_violations, check_import, forbidden_imports};
use crate::sources::crate_sources;

/// Data flows one way through `infra`: desired and observed state give a plan, which is applied through a provider.
/// Planning does not depend on applying, and only providers depend on a cloud.
const INFRA: ImportRules = &[
    ("resource", &[]),
    ("topology", &[]),
    ("network", &["packets", "resource", "topology"]),
    ("hosts", &["network::parse_cidr", "topology"]),
    ("spec", &["hosts", "network", "topology"]),
    ("processes", &["topology"]),
    ("user_data", &["desired", "network"]),
    ("desired", &["network", "resource", "user_data"]),
    ("observed", &["resource"]),
    ("plan", &["observed", "resource", "topology::NodeName"]),
    ("pricing", &["network::Network", "resource"]),
    (
        "provider",
        &[
            "apply::ApplyClock",
            // Like the snapshot and the inventory, these only describe what was read.
            "network::SubnetLayout",
            "network::VpcLayout",
            "observed",
            "plan",
            "resource",
            "user_data::scripts",
            "user_data::tokens",
            "verify::exposure::inventory",
            "verify::snapshot",
        ],
    ),
    ("apply", &["observed", "plan", "provider", "resource"]),
    // The resources of both engines: the desired ones against those in a Terraform file or a snapshot.
    (
        "comparison",
        &["desired", "network", "observed", "plan::translate", "resource", "verify::snapshot", "verify::terraform"],
    ),
    ("verify", &["network", "observed", "packets", "plan", "resource"]),
    ("terraform", &["network", "observed", "plan", "resource", "topology::NodeName"]),
    ("lib", &[]),
];

/// `plan/transition.rs` compares two networks, so it is the only file of `plan` that may import `network`.
const TRANSITION: ImportRules = &[("plan", &["network", "observed", "resource", "topology"])];

#[test]
fn imports_go_one_way() {
    let (transition, rest): (Vec<_>, Vec<_>) =
        crate_sources(&["infra"]).into_iter().partition(|source| source.module_path() == "plan::transition");
    assert_no_violations("forbidden imports", &forbidden_imports(INFRA, &rest));
    assert_no_violations("forbidden imports", &forbidden_imports(TRANSITION, &transition));
}

#[test]
fn a_wrong_import_fails() {
    let check = |path, text, expected: &[&str]| check_import("", INFRA, path, text, expected);
    check("infra/src/plan/mod.rs", "use crate::provider::Cloud;", &["imports provider::Cloud"]);
    check("infra/src/provider/aws/ec2/vpc.rs", "use crate::apply::Machine;", &["imports apply::Machine"]);
}
