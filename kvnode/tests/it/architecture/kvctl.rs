//! The import rules of `kvctl`: one order of modules, and stricter rules within it.

use super::imports::{
    ImportRules, assert_no_violations, check_import, forbidden_imports, forbidden_imports_within, import_cycles,
    strip_path_prefix,
};
use crate::sources::{SourceFile, crate_sources};

/// The modules from the lowest to the highest. No provider imports another.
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
    ("settings", &["advice", "context", "error", "shell", "units"]),
    ("ui", &["advice", "error", "exit_code", "interruption", "settings"]),
    ("session", &["advice", "context", "error", "exit_code", "interruption", "routes", "settings", "state", "ui"]),
    ("tools", &["error", "exit_code", "state"]),
    ("nodes", &["error", "exit_code", "proc_files", "routes", "state", "user_file"]),
    ("bench", &["context", "error", "nodes::process", "proc_files", "routes", "session", "ui"]),
    ("roll", &["error", "exit_code", "nodes", "platform", "session", "state", "tools", "ui"]),
    ("drill", &["bench", "error", "exit_code", "nodes", "roll", "routes", "session", "state", "ui"]),
    ("lifecycle", &["advice", "context", "error", "exit_code", "nodes", "roll", "session", "state", "ui", "user_file"]),
    ("kubernetes", &["error", "exit_code", "lifecycle", "nodes", "roll", "session", "state"]),
    ("aws", BELOW_PROVIDERS),
    ("hosts", BELOW_PROVIDERS),
    ("local", BELOW_PROVIDERS),
    (
        "verify",
        &[
            "advice",
            "aws",
            "context",
            "error",
            "exit_code",
            "lifecycle::layout",
            "lifecycle::request",
            "lifecycle::spec_file",
            "local::control",
            "local::load_existing",
            "roll::runner",
            "session",
            "state",
            "tools",
            "ui",
            "user_file",
        ],
    ),
    (
        "cluster",
        &[
            "advice",
            "aws",
            "context",
            "drill",
            "error",
            "exit_code",
            "hosts",
            "lifecycle",
            "local",
            "nodes",
            "platform",
            "roll",
            "session",
            "state",
            "tools::digest",
            "ui",
            "verify",
        ],
    ),
    (
        "data",
        &[
            "advice",
            "cluster::change",
            "cluster::credentials::token_copies",
            "cluster::dispatch",
            "error",
            "exit_code",
            "lifecycle::closed_start",
            "lifecycle::health::check",
            "lifecycle::options",
            "platform",
            "proc_files",
            "session",
            "ui",
        ],
    ),
    (
        "cli",
        &[
            "advice",
            // It reads a specification without calling AWS. All other work of a provider goes through `cluster`.
            "aws::definition",
            "bench",
            "cluster",
            "context",
            "data",
            "drill",
            "error",
            "exit_code",
            "interruption",
            "kubernetes",
            "lifecycle",
            // The hidden command that becomes a daemon, and a formatter.
            "nodes::process",
            "nodes::report::state_name",
            "roll",
            "session",
            "settings",
            "shell",
            "state",
            "ui",
            "units",
            "verify",
        ],
    ),
    ("main", &["*"]),
    ("lib", &["*"]),
];

/// No command imports another. Only `mod.rs` and `properties.rs` know them all.
const COMMANDS: ImportRules = &[("mod", &["*"]), ("properties", &["*"]), ("*", &[])];

const BELOW_PROVIDERS: &[&str] = &[
    "advice",
    "context",
    "drill",
    "error",
    "exit_code",
    "lifecycle",
    "nodes",
    "platform",
    "proc_files",
    "roll",
    "routes",
    "session",
    "shell",
    "state",
    "tools",
    "ui",
    "user_file",
];

/// The modules of `cluster` reach the providers through `dispatch`, which imports none of them back.
const CLUSTER: ImportRules = &[
    ("machine_checks", &[]),
    ("dispatch", &["machine_checks"]),
    ("change", &["dispatch", "credentials"]),
    ("*", &["dispatch"]),
];

/// The modules of `aws` from the lowest to the highest.
const AWS: ImportRules = &[
    ("definition", &[]),
    ("without_sdk", &["definition"]),
    ("control", &[]),
    ("terraform", &[]),
    ("account", &["definition", "control"]),
    ("state", &["definition", "control", "account"]),
    ("nodes", &["definition", "control", "account", "state"]),
    ("resources", &["control", "account", "state", "nodes"]),
    ("change", &["definition", "control", "account", "state", "nodes", "resources"]),
    ("observation", &["definition", "account", "state", "nodes", "resources", "change"]),
    ("safeguards", &["account", "state", "nodes", "resources"]),
    (
        "engine",
        &[
            "definition",
            "control",
            "terraform",
            "account",
            "state",
            "nodes",
            "resources",
            "change",
            "observation",
            "safeguards",
        ],
    ),
    ("status", &["account", "state", "nodes", "resources", "safeguards"]),
    ("verify", &["account", "state", "resources", "safeguards"]),
    ("list", &["definition", "account"]),
    ("declared", &["control", "account", "state"]),
    ("rolling_restart", &["definition", "account", "state", "nodes"]),
    (
        "up",
        &["account", "state", "nodes", "resources", "change", "observation", "safeguards", "engine", "rolling_restart"],
    ),
    ("down", &["account", "state", "resources", "engine"]),
    ("command", &["definition", "account", "state", "engine", "status", "up", "down"]),
    ("mod", &["*"]),
];

/// The modules that act on nodes and machines. Their callers decide what to do and what to show.
const MECHANISMS: &[&str] = &["aws::control", "aws::terraform", "hosts::control", "local::control", "nodes", "tools"];

/// The modules that a mechanism may import besides other mechanisms and pure modules. None prints or has a session.
const BELOW_MECHANISMS: &[&str] = &[
    "error",
    "exit_code",
    "proc_files",
    "roll::artifacts",
    "roll::saved_identity",
    "routes",
    "shell",
    "state",
    "user_file",
];

/// The modules of pure decisions. A new file in `roll` or `drill` is pure unless [`IO_WITHIN_PURE`] lists it.
const PURE: &[&str] =
    &["drill", "nodes::action", "nodes::names", "nodes::observation", "nodes::shared_settings", "roll"];
const IO_WITHIN_PURE: &[&str] =
    &["drill::runner", "roll::artifacts", "roll::releases", "roll::runner", "roll::saved_identity"];

const DISPATCH: &str = "kvctl/src/cluster/dispatch/";

fn is_within(path: &str, modules: &[&str]) -> bool {
    modules.iter().any(|module| strip_path_prefix(path, module).is_some())
}

fn is_pure_path(path: &str) -> bool {
    is_within(path, PURE) && !is_within(path, IO_WITHIN_PURE)
}

/// Whether `source` is a file of kvctl that must do no I/O.
pub(super) fn is_pure(source: &SourceFile) -> bool {
    source.path.starts_with("kvctl/src/") && is_pure_path(&source.module_path())
}

/// Finds the imports with which a pure module could do I/O, or a mechanism could print or decide.
fn imports_against_role(sources: &[SourceFile]) -> Vec<String> {
    let mut broken = Vec::new();
    for source in sources.iter().filter(|source| !source.is_test()) {
        let is_allowed = |path: &str| {
            if is_pure(source) {
                return is_pure_path(path);
            }
            let suits_mechanism =
                is_pure_path(path) || is_within(path, MECHANISMS) || is_within(path, BELOW_MECHANISMS);
            suits_mechanism || !is_within(&source.module_path(), MECHANISMS)
        };
        let forbidden = source.own_paths().into_iter().filter(|path| !is_allowed(path));
        broken.extend(forbidden.map(|path| format!("{} imports {path}", source.path)));
    }
    broken
}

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

/// Finds uses of command errors in `state` and the mechanisms, outside the files that convert to them.
fn untyped_errors(sources: &[SourceFile]) -> Vec<String> {
    let typed =
        sources.iter().filter(|source| source.module() == "state" || is_within(&source.module_path(), MECHANISMS));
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
        let is_lower_layer = !["advice", "cli", "context", "session", "settings"].contains(&source.module());
        if is_lower_layer && source.mentions("clap") {
            broken.push(format!("{path} uses clap"));
        }
    }
    broken
}

#[test]
fn state_and_mechanisms_return_typed_errors() {
    assert_no_violations("command errors", &untyped_errors(&crate_sources(&["kvctl"])));
    let path = "kvctl/src/aws/control/plugin.rs";
    assert_eq!(untyped_errors(&[SourceFile::from_text(path, "use crate::error::CommandError;")]), [path]);
}

#[test]
fn imports_go_one_way() {
    let sources = crate_sources(&["kvctl"]);
    assert_no_violations("forbidden imports", &forbidden_imports(KVCTL, &sources));
    assert_no_violations("a command imports another", &forbidden_imports_within("cli::commands", COMMANDS, &sources));
    assert_no_violations("forbidden imports within cluster", &forbidden_imports_within("cluster", CLUSTER, &sources));
    assert_no_violations("forbidden imports within aws", &forbidden_imports_within("aws", AWS, &sources));
    assert_no_violations("imports that do not suit the role", &imports_against_role(&sources));
}

#[test]
fn modules_have_one_order() {
    assert_eq!(upward_imports(KVCTL), [""; 0]);
    assert_eq!(upward_imports(AWS), [""; 0]);
    assert_eq!(upward_imports(&[("low", &["high::part"]), ("high", &["low"])]), ["low imports high::part"]);
}

#[test]
fn no_files_import_each_other() {
    let sources = crate_sources(&["kvctl"]);
    let layers = [
        "aws",
        "bench::runner",
        "cli::commands",
        "cluster",
        "data",
        "drill",
        "hosts",
        "kubernetes",
        "lifecycle",
        "local",
        "nodes",
        "roll::runner",
        "tools",
        "verify",
    ];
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
        ("local/up.rs", "cli::commands::cluster::up::Up"),
        ("local/up.rs", "settings::GlobalArgs"),
        ("aws/up.rs", "cluster::dispatch"),
        ("lifecycle/layout.rs", "aws::up"),
        ("nodes/clients.rs", "roll::driver"),
        ("roll/runner/mod.rs", "lifecycle::unfinished"),
        ("session.rs", "local::control"),
        ("cli/commands/logs.rs", "hosts::control::ssh::Ssh"),
    ];
    for (file, imported) in layers {
        check("", KVCTL, file, &format!("use crate::{imported};"), imported);
    }

    let providers = ["aws", "hosts", "kubernetes", "local"];
    for importer in providers {
        for imported in providers.into_iter().filter(|other| *other != importer) {
            check("", KVCTL, &format!("{importer}/up.rs"), &format!("use crate::{imported};"), imported);
        }
    }

    let commands = "cli::commands";
    check(commands, COMMANDS, "cli/commands/compact.rs", "use super::repair::Nodes;", "cli::commands::repair::Nodes");
    check(commands, COMMANDS, "cli/commands/node/change.rs", "use crate::cli::commands::ring;", "cli::commands::ring");
    check("cluster", CLUSTER, "cluster/dispatch/mod.rs", "fn f() { super::contexts::add() }", "cluster::contexts::add");
    check("aws", AWS, "aws/change/mod.rs", "use super::engine;", "aws::engine");
}

#[test]
fn an_import_against_the_role_of_a_file_fails() {
    let cases = [
        ("local/control/launch.rs", "lifecycle::layout", false),
        ("local/control/launch.rs", "ui::progress::Task", false),
        ("local/control/roll.rs", "roll::runner", false),
        ("local/control/roll.rs", "roll::driver", true),
        ("hosts/control/roll.rs", "hosts::target", false),
        ("hosts/up.rs", "ui::progress::Task", true),
        ("roll/machine.rs", "roll::runner::journal_file", false),
        ("roll/machine.rs", "nodes::clients", false),
        ("drill/verdict.rs", "state::ClusterDir", false),
        ("drill/verdict.rs", "nodes::observation", true),
    ];
    for (file, imported, is_allowed) in cases {
        let source = SourceFile::from_text(&format!("kvctl/src/{file}"), &format!("use crate::{imported};"));
        assert_eq!(imports_against_role(&[source]).is_empty(), is_allowed, "{file} imports {imported}");
    }
}

#[test]
fn misplaced_provider_dispatch_or_clap_use_fails() {
    let found = |file: &str, text| {
        find_misplaced_dispatch_and_clap(&[SourceFile::from_text(&format!("kvctl/src/{file}"), text)])
    };
    let choice = "fn f(p: Provider) -> bool { p == Provider::Aws }";
    assert_eq!(found("cli/commands/logs.rs", choice), ["kvctl/src/cli/commands/logs.rs names Provider::Aws"]);
    assert!(found("cluster/dispatch/operations.rs", choice).is_empty());
    let flags = "#[derive(clap::Args)] struct Up {}";
    assert_eq!(found("local/up.rs", flags), ["kvctl/src/local/up.rs uses clap"]);
    assert!(found("cli/commands/cluster/up.rs", flags).is_empty());
}
