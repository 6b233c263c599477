//! The import rules of `kvctl`: one order of modules, and stricter rules within it.

use super::imports::{
    ImportRules, assert_no_violations, check_import, forbidden_imports, forbidden_imports_within, import_cycles,
};
use crate::sources::{SourceFile, crate_sources};

/// The modules from the lowest to the highest. A provider knows no terminal, and `cluster` knows no command.
const KVCTL: ImportRules = &[
    ("exit_code", &[]),
    ("units", &[]),
    ("shell", &[]),
    ("routes", &[]),
    ("proc_files", &[]),
    ("error", &["exit_code"]),
    ("platform", &["error"]),
    ("user_file", &["error"]),
    ("interruption", &["error", "exit_code"]),
    ("state", &["error", "exit_code"]),
    ("context", &["error", "exit_code", "state"]),
    ("advice", &["context", "error", "shell"]),
    ("settings", &["advice", "context", "error", "units"]),
    ("ui", &["advice", "error", "exit_code", "interruption", "settings"]),
    ("session", &["advice", "context", "error", "exit_code", "interruption", "routes", "settings", "state", "ui"]),
    ("rolling", &[]),
    ("drill", &["rolling"]),
    (
        "provider",
        &["drill::fault", "error", "exit_code", "proc_files", "rolling", "routes", "shell", "state", "user_file"],
    ),
    ("bench", &["proc_files", "provider::local", "ui::table"]),
    (
        "runner",
        &[
            "bench",
            "context",
            "drill",
            "error",
            "exit_code",
            "platform",
            "provider",
            "rolling",
            "routes",
            "session",
            "state",
            "ui",
        ],
    ),
    (
        "cluster",
        &[
            "advice",
            "context",
            "drill",
            "error",
            "exit_code",
            "platform",
            "provider",
            "rolling",
            "runner",
            "session",
            "state",
            "ui",
            "user_file",
        ],
    ),
    (
        "data",
        &[
            "advice",
            "cluster::credentials::token_copies",
            "cluster::dispatch",
            "cluster::health::check",
            "cluster::options",
            "error",
            "exit_code",
            "platform",
            "proc_files",
            "session",
            // Whether a cluster was started for a restore, and with which command.
            "state::restore_note",
            "state::secrets",
            "ui",
        ],
    ),
    (
        "commands",
        &[
            "advice",
            "bench",
            "cli",
            "cluster",
            "context",
            "data",
            "drill",
            "error",
            "exit_code",
            // A formatter, and the hidden command that becomes a daemon. All other work goes through `cluster`.
            "provider::local::process",
            "provider::nodes::report::state_name",
            "rolling",
            "runner",
            "session",
            "shell",
            "state",
            "ui",
            "units",
        ],
    ),
    ("cli", &["commands", "exit_code", "settings::GlobalArgs"]),
    (
        "invocation",
        &[
            "cli",
            "cluster::dispatch",
            "commands",
            "data::job::signals",
            "error",
            "exit_code",
            "interruption",
            "session",
            "settings",
            "ui",
        ],
    ),
    ("main", &["*"]),
    ("lib", &["*"]),
];

/// No command imports another. Only `mod.rs` and `properties.rs` know them all.
const COMMANDS: ImportRules = &[("mod", &["*"]), ("properties", &["*"]), ("*", &[])];

/// The modules of `cluster` below the providers' directories.
const SHARED: &[&str] =
    &["aws_target", "health", "layout", "lifecycle", "logs", "options", "request", "ring", "spec_file", "unfinished"];

/// `local`, `hosts` and `aws` fall under `*`, so they import neither each other nor `dispatch`.
const CLUSTER: ImportRules = &[
    ("dispatch", &["*"]),
    // These two are called with their input already chosen.
    ("verify", &["aws", "layout", "local::load_existing", "aws_target", "request", "spec_file"]),
    ("compare", &["aws", "aws_target"]),
    // These work with any provider.
    ("contexts", &["dispatch", "lifecycle::save_context"]),
    ("credentials", &["dispatch", "options"]),
    ("spec_file", &["declared_tokens"]),
    ("monitoring", &["dispatch"]),
    ("*", SHARED),
];

/// The modules of `cluster::aws` from the lowest to the highest.
const AWS: ImportRules = &[
    ("account", &[]),
    ("state", &["account"]),
    ("nodes", &["account", "state"]),
    ("resources", &["account", "state", "nodes"]),
    ("change", &["account", "state", "nodes", "resources"]),
    ("observation", &["account", "state", "nodes", "resources", "change"]),
    ("safeguards", &["account", "state", "nodes", "resources"]),
    ("engine", &["account", "state", "nodes", "resources", "change", "observation", "safeguards"]),
    ("status", &["account", "state", "nodes", "resources", "safeguards"]),
    ("verify", &["account", "state", "resources", "safeguards"]),
    ("list", &["account"]),
    ("rolling_restart", &["account", "state", "nodes"]),
    (
        "up",
        &["account", "state", "nodes", "resources", "change", "observation", "safeguards", "engine", "rolling_restart"],
    ),
    ("down", &["account", "state", "resources", "engine"]),
    ("command", &["account", "state", "engine", "status", "up", "down"]),
    ("mod", &["*"]),
];

const DISPATCH: &str = "kvctl/src/cluster/dispatch/";

/// Returns the rows of a table that are layers.
fn layers(table: ImportRules) -> Vec<(&'static str, &'static [&'static str])> {
    table.iter().copied().filter(|(module, _)| !["main", "lib", "mod"].contains(module)).collect()
}

/// Finds the imports that a table allows from a later row.
fn upward_imports(table: ImportRules) -> Vec<String> {
    let layers = layers(table);
    let mut found = Vec::new();
    for (position, (module, allowed)) in layers.iter().enumerate() {
        let is_lower = |path: &str| layers[..position].iter().any(|(lower, _)| path.split("::").next() == Some(lower));
        let upward = allowed.iter().filter(|path| !is_lower(path));
        found.extend(upward.map(|path| format!("{module} imports {path}")));
    }
    found
}

/// Finds uses of command errors in `state` and `provider`, outside the files that convert to them.
fn untyped_errors(sources: &[SourceFile]) -> Vec<String> {
    let typed = sources.iter().filter(|source| ["state", "provider"].contains(&source.module()));
    let typed = typed.filter(|source| !source.is_test() && !source.path.ends_with("/command_error.rs"));
    let broken = typed.filter(|source| source.mentions("CommandError") || source.mentions("exit_code"));
    broken.map(|source| source.path.clone()).collect()
}

/// Finds variants of `Provider` or `ClusterHandle` outside `dispatch` and `context`, which selects the cluster.
/// Also finds uses of clap in the lower layers.
fn find_misplaced_dispatch_and_clap(sources: &[SourceFile]) -> Vec<String> {
    let variants =
        ["Provider", "ClusterHandle"].map(|name| ["Local", "Hosts", "Aws"].map(|one| format!("{name}::{one}")));
    let mut broken = Vec::new();
    for source in sources.iter().filter(|source| !source.is_test()) {
        let path = &source.path;
        let may_choose = path.starts_with(DISPATCH) || source.module() == "context";
        let named = variants.iter().flatten().filter(|variant| !may_choose && source.mentions(variant));
        broken.extend(named.map(|variant| format!("{path} names {variant}")));
        let is_lower_layer = ["cluster", "data", "provider", "runner"].contains(&source.module());
        if is_lower_layer && source.mentions("clap") {
            broken.push(format!("{path} uses clap"));
        }
    }
    broken
}

#[test]
fn state_and_providers_return_typed_errors() {
    assert_no_violations("command errors", &untyped_errors(&crate_sources(&["kvctl"])));
    let path = "kvctl/src/provider/aws/plugin.rs";
    assert_eq!(untyped_errors(&[SourceFile::from_text(path, "use crate::error::CommandError;")]), [path]);
}

#[test]
fn imports_go_one_way() {
    let sources = crate_sources(&["kvctl"]);
    assert_no_violations("forbidden imports", &forbidden_imports(KVCTL, &sources));
    assert_no_violations("a command imports another", &forbidden_imports_within("commands", COMMANDS, &sources));
    assert_no_violations("forbidden imports within cluster", &forbidden_imports_within("cluster", CLUSTER, &sources));
    assert_no_violations("forbidden imports within aws", &forbidden_imports_within("cluster::aws", AWS, &sources));
}

#[test]
fn modules_have_one_order() {
    // `completions` and `man` print the grammar, which consists of every command's flags.
    assert_eq!(upward_imports(KVCTL), ["commands imports cli"]);
    assert_eq!(upward_imports(AWS), [""; 0]);
    assert_eq!(upward_imports(&[("low", &["high::part"]), ("high", &["low"])]), ["low imports high::part"]);
}

#[test]
fn no_files_import_each_other() {
    let sources = crate_sources(&["kvctl"]);
    let layers = ["commands", "data", "cluster", "runner", "provider"];
    let cycles = layers.into_iter().flat_map(|layer| import_cycles(layer, &sources));
    assert_no_violations("import cycles", &cycles.map(|files| files.join(", ")).collect::<Vec<_>>());
}

#[test]
fn only_dispatch_chooses_a_provider_and_options_are_plain() {
    assert_no_violations("in the wrong layer", &find_misplaced_dispatch_and_clap(&crate_sources(&["kvctl"])));
}

#[test]
fn a_wrong_import_of_each_kind_fails() {
    let check = |parent, table, file: &str, text: &str, imported: &str| {
        check_import(parent, table, &format!("kvctl/src/{file}"), text, &[&format!("imports {imported}")]);
    };
    let layers = [
        ("advice/find.rs", "cli::Cli"),
        ("error.rs", "advice::HintCompleter"),
        ("cluster/local/up.rs", "commands::cluster::up::Up"),
        ("cluster/local/up.rs", "cli::GlobalArgs"),
        ("provider/local/launch.rs", "cluster::layout"),
        ("provider/local/launch.rs", "ui::progress::Task"),
        ("provider/local/roll.rs", "runner::rolling"),
        ("session.rs", "provider::local"),
        ("commands/logs.rs", "provider::hosts::ssh::Ssh"),
    ];
    for (file, imported) in layers {
        check("", KVCTL, file, &format!("use crate::{imported};"), imported);
    }
    check("commands", COMMANDS, "commands/compact.rs", "use super::repair::Nodes;", "commands::repair::Nodes");
    check("commands", COMMANDS, "commands/node/change.rs", "use crate::commands::ring;", "commands::ring");
    check("cluster", CLUSTER, "cluster/hosts/up.rs", "use super::super::local;", "cluster::local");
    check("cluster", CLUSTER, "cluster/aws/up.rs", "use crate::cluster::dispatch;", "cluster::dispatch");
    check("cluster", CLUSTER, "cluster/layout.rs", "fn f() { super::aws::up() }", "cluster::aws::up");
    check("cluster::aws", AWS, "cluster/aws/change/mod.rs", "use super::engine;", "cluster::aws::engine");
}

#[test]
fn misplaced_provider_dispatch_or_clap_use_fails() {
    let found = |file: &str, text| {
        find_misplaced_dispatch_and_clap(&[SourceFile::from_text(&format!("kvctl/src/{file}"), text)])
    };
    let choice = "fn f(p: Provider) -> bool { p == Provider::Aws }";
    assert_eq!(found("commands/logs.rs", choice), ["kvctl/src/commands/logs.rs names Provider::Aws"]);
    assert!(found("cluster/dispatch/operations.rs", choice).is_empty());
    let flags = "#[derive(clap::Args)] struct Up {}";
    assert_eq!(found("cluster/local/up.rs", flags), ["kvctl/src/cluster/local/up.rs uses clap"]);
    assert!(found("commands/cluster/up.rs", flags).is_empty());
}
