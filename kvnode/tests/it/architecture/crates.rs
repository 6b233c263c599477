//! The crates of the workspace, and the import rules between the daemon's crates and top-level modules.

use super::imports::{ImportRules, assert_no_violations, check_import, forbidden_imports};
use crate::sources::crate_sources;

pub(super) const CRATES: &[&str] = &[
    "infra",
    "infra/packets",
    "kvctl",
    "kvctl/consul",
    "kvctl/formats",
    "kvctl/mirror",
    "kvnode",
    "kvnode/api",
    "kvnode/audit",
    "kvnode/certificates",
    "kvnode/client",
    "kvnode/config",
    "kvnode/dashboard",
    "kvnode/protocol",
    "kvnode/runtime",
    "kvnode/sim/cluster",
    "kvnode/sim/daemon",
    "kvnode/sim/deps",
    "kvnode/sim/std",
    "kvnode/sim/world",
    "kvnode/text",
];

const KVNODE: ImportRules = &[
    ("runtime", &[]),
    ("metrics", &["runtime::recent_results"]),
    ("admission", &["runtime"]),
    ("storage", &["runtime", "metrics"]),
    ("peer", &["gossip::keyring", "runtime", "metrics"]),
    ("gossip", &["runtime", "metrics"]),
    ("node", &["storage", "peer", "gossip", "admission", "runtime", "metrics"]),
    // The API shares the peers' failure types, which travel between nodes unchanged.
    (
        "api",
        &[
            "node::service",
            "node::internal_keys",
            "node::operation",
            "node::watch",
            "admission",
            "runtime",
            "metrics",
            "peer::FailureKind",
            "peer::OperationFailure",
        ],
    ),
    ("credentials", &["api::tokens", "gossip::keyring", "peer::tls", "runtime"]),
    ("command", &["api::audit", "api::tokens", "credentials", "runtime", "server"]),
    ("fuzzing", &["api::fuzzing", "gossip", "peer", "storage::fuzzing"]),
    ("server", &["*"]),
    ("main", &["*"]),
    ("lib", &[]),
];

#[test]
fn imports_go_one_way() {
    assert_no_violations("forbidden imports", &forbidden_imports(KVNODE, &crate_sources(&["kvnode"])));
}

/// The lock file includes dev-dependencies, so this also covers the tests of kvctl.
#[test]
fn no_other_crate_links_the_daemon() {
    let lock: toml_edit::DocumentMut = include_str!("../../../../Cargo.lock").parse().expect("TOML");
    let links_daemon = |package: &&toml_edit::Table| {
        let dependencies = package.get("dependencies").and_then(toml_edit::Item::as_array);
        dependencies.is_some_and(|names| names.iter().any(|name| name.as_str() == Some("kvnode")))
    };
    let packages = lock["package"].as_array_of_tables().expect("packages");
    let names: Vec<_> = packages.iter().filter(links_daemon).filter_map(|package| package["name"].as_str()).collect();
    assert_eq!(names, [""; 0]);
}

/// The restricted sibling crates, each with the kvnode modules that may use it.
const MAY_USE: ImportRules = &[
    ("certificates", &["credentials", "peer", "server", "main"]),
    ("config", &["command", "credentials", "server", "main"]),
];

/// The other tables cover only paths within a crate, and the compiler lets any module use any dependency.
#[test]
fn imports_between_the_crates_of_the_daemon_go_one_way() {
    let mut broken = Vec::new();
    for source in crate_sources(&["kvnode"]).iter().filter(|source| !source.is_test()) {
        // Modules of other crates that are also called `config`.
        let code = source.shipped_code().replace("fjall::config::", "").replace("membership::config::", "");
        for (name, users) in MAY_USE {
            if !users.contains(&source.module()) && code.contains(&format!("{name}::")) {
                broken.push(format!("{} imports {name}", source.path));
            }
        }
    }
    assert_no_violations("forbidden imports", &broken);
}

#[test]
fn a_wrong_import_is_seen_however_it_is_written() {
    let check = |path, text, expected: &[&str]| check_import("", KVNODE, path, text, expected);
    check("kvnode/src/storage/key.rs", "use crate::storage::id; use super::stamp;", &[]);
    check("kvnode/src/runtime/key.rs", "fn f() { crate::peer::wire::g() }", &["imports peer::wire::g"]);
    check("kvnode/src/storage/handle.rs", "use super::super::peer;", &["imports peer"]);
    check("kvnode/src/api/kv.rs", "use crate::{node::{service, ring}, peer::FailureKind};", &["imports node::ring"]);
    check("kvnode/src/api/kv.rs", "#[cfg(test)] mod tests { use crate::storage; }", &[]);
    check("kvnode/src/api/kv.rs", "#[cfg(test)] mod tests; use crate::storage;", &["imports storage"]);
    check("kvnode/src/novelty.rs", "", &["has module novelty, without a row in its table"]);
}
