//! The import rules between the groups of `kvnode::node`, and the public paths that the module keeps.

use super::imports::{ImportRules, assert_no_violations, check_import, forbidden_imports_within, import_cycles};
use crate::sources::crate_sources;

/// The lowest layer comes first, so a row names only earlier rows.
const NODE: ImportRules = &[
    ("operation", &[]),
    ("internal_keys", &[]),
    ("admin", &["operation"]),
    ("lease", &["admin"]),
    ("membership", &["admin", "operation"]),
    ("parts", &["membership::gossip"]),
    ("replica", &["internal_keys", "membership", "parts"]),
    // The client path. It knows nothing of the background work.
    ("coordinator", &["internal_keys", "membership", "operation", "parts", "replica"]),
    ("watch", &["coordinator", "membership", "operation", "parts", "replica"]),
    // The background work. It knows nothing of the client path.
    ("repair", &["admin", "membership", "parts", "replica"]),
    ("ring", &["admin", "membership", "operation", "parts", "repair", "replica"]),
    ("gc", &["membership", "operation", "parts", "repair", "replica", "ring"]),
    ("tokens", &["admin", "membership", "parts", "replica"]),
    // The two groups that look at the others.
    ("outcomes", &["coordinator", "membership", "operation", "parts", "replica"]),
    (
        "status",
        &["admin", "membership", "operation", "outcomes", "parts", "repair", "replica", "ring", "tokens", "watch"],
    ),
    ("service", &["admin", "operation", "watch"]),
    // The wiring, which sees every group.
    ("groups", &["*"]),
    ("node", &["*"]),
    ("peer_service", &["*"]),
    ("mod", &["*"]),
];

#[test]
fn groups_import_only_groups_below_them() {
    assert_no_violations("forbidden imports", &forbidden_imports_within("node", NODE, &crate_sources(&["kvnode"])));
}

#[test]
fn the_table_allows_no_cycle_between_groups() {
    for (row, (name, allowed)) in NODE.iter().enumerate() {
        for prefix in allowed.iter().filter(|prefix| **prefix != "*") {
            let is_below = NODE[..row].iter().any(|(lower, _)| prefix.split("::").next() == Some(lower));
            assert!(is_below, "{name} may import {prefix}, which is not below it");
        }
    }
}

#[test]
fn no_files_import_each_other() {
    let cycles = import_cycles("node", &crate_sources(&["kvnode"]));
    assert!(cycles.is_empty(), "import cycles: {cycles:#?}");
}

#[test]
fn a_wrong_import_of_each_kind_fails() {
    for (file, text, imported) in [
        // Upward.
        ("replica/fence", "use crate::node::coordinator::state::Coordinator;", "coordinator::state::Coordinator"),
        // Upward in the background.
        ("repair/full", "use crate::node::{ring::change, replica};", "ring::change"),
        // Clients to background.
        ("coordinator/write", "use super::super::repair::hints;", "repair::hints"),
        // Background to clients.
        ("gc/expiry", "fn f() { crate::node::watch::g() }", "watch::g"),
        // A group to the status.
        ("ring/rebuild", "use crate::node::status::view;", "status::view"),
        // A group to all groups.
        ("ring/recovery", "use crate::node::groups::Groups;", "groups::Groups"),
        // A group to the handle.
        ("replica/claim", "use crate::node::node::Node;", "node::Node"),
        // A group to the service.
        ("membership/clocks", "use crate::node::service::Check;", "service::Check"),
        // Plain data to a group.
        ("admin", "use super::ring::state;", "ring::state"),
        // Through a re-export.
        ("repair/pull", "use crate::node::adoption::adopt;", "adoption::adopt"),
        // Through a glob.
        ("watch/follow", "use crate::node::*;", "*"),
    ] {
        let (path, violation) = (format!("kvnode/src/node/{file}.rs"), format!("imports node::{imported}"));
        check_import("node", NODE, &path, text, &[&violation]);
    }
    check_import("node", NODE, "kvnode/src/node/shared.rs", "", &["has module shared, without a row in its table"]);
    check_import("node", NODE, "kvnode/src/node/gc/expiry.rs", "use crate::node::ring::change; use super::state;", &[]);
}
