//! Rules about packages: their names, what the client links, and which dependencies release builds optimise.
//!
//! Dependency closures come from `cargo tree`, which compiles nothing.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use toml_edit::{DocumentMut, Item};

type Names = BTreeSet<String>;

const WORKSPACE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

fn read_toml(path: &str) -> DocumentMut {
    let text = std::fs::read_to_string(Path::new(WORKSPACE).join(path)).expect("a readable file");
    text.parse().expect("valid TOML")
}

fn strings(array: &Item) -> Names {
    let items = array.as_array().expect("an array").iter();
    items.map(|item| item.as_str().expect("a string").to_owned()).collect()
}

fn cargo_tree(arguments: &str) -> Names {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["tree", "--frozen", "--prefix", "none"]).args(arguments.split(' '));
    let output = cargo.current_dir(WORKSPACE).output().expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8_lossy(&output.stdout);
    text.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

/// Returns the package and all that it links, without dev-dependencies, build scripts or procedural macros.
fn linked_packages(package: &str) -> Names {
    let lines = cargo_tree(&format!("--edges normal,no-proc-macro --package {package}"));
    lines.iter().filter_map(|line| line.split(' ').next()).map(str::to_owned).collect()
}

/// A crate whose features differ is compiled again, and so is everything that depends on it.
#[test]
fn aws_sdk_changes_no_feature_of_a_shared_crate() {
    for build in ["--edges no-dev --package kvctl --package kvnode", "--workspace"] {
        let with_sdk = cargo_tree(&format!("{build} --format {{p}}[{{f}}]"));
        let without_sdk = cargo_tree(&format!("{build} --format {{p}}[{{f}}] --no-default-features"));
        assert!(with_sdk.len() > without_sdk.len() + 20, "the SDK is in both builds or in neither");
        let changed = without_sdk.difference(&with_sdk).filter_map(|line| line.split(' ').next());
        let changed: Vec<&str> = changed.filter(|name| *name != "kvctl-released").collect();
        assert_eq!(changed, ["kvctl", "kvctl-infra"], "enable the SDK's features of the others in kvctl/Cargo.toml");
    }
}

#[test]
fn client_does_not_link_the_daemon() {
    let (client, daemon) = (linked_packages("kvclient"), linked_packages("kvnode"));
    for name in ["sled", "fjall", "mimalloc", "prometheus-client", "clap", "rcgen"] {
        assert!(daemon.contains(name), "kvnode no longer links {name}; update this list");
        assert!(!client.contains(name), "kvclient links {name}");
    }
    let ours: Vec<&String> = client.iter().filter(|name| name.starts_with("kv")).collect();
    assert_eq!(ours, ["kvclient", "kvnode-api", "kvnode-protocol", "kvnode-text"]);
}

#[test]
fn api_crate_links_no_runtime_and_no_schema_generator() {
    let linked = linked_packages("kvnode-api");
    assert!(linked.contains("serde"), "{linked:?}");
    for name in ["tokio", "hyper", "rustls", "utoipa"] {
        assert!(!linked.contains(name), "kvnode-api links {name}");
    }
}

#[test]
fn release_builds_optimise_every_crate_that_is_not_listed_as_cold() {
    let (manifest, lock) = (read_toml("Cargo.toml"), read_toml("Cargo.lock"));
    let release = &manifest["profile"]["release"];
    assert!(release["opt-level"].as_integer() >= Some(2));
    let cold: Names = release["package"].as_table().expect("a table").iter().map(|(name, _)| name.to_owned()).collect();
    let packages = lock["package"].as_array_of_tables().expect("packages");
    let locked: Names = packages.iter().filter_map(|package| package["name"].as_str()).map(str::to_owned).collect();
    assert_eq!(cold.difference(&locked).next(), None, "Cargo.toml lists a package that Cargo.lock does not have");
    // The daemon uses these only at start and when it reloads its settings.
    let in_daemon: Vec<String> = linked_packages("kvnode").intersection(&cold).cloned().collect();
    assert_eq!(in_daemon, ["clap_builder", "toml_edit", "x509-parser"]);
}

#[test]
fn package_names_have_a_prefix() {
    for member in strings(&read_toml("Cargo.toml")["workspace"]["members"]) {
        let manifest = read_toml(&format!("{member}/Cargo.toml"));
        let name = manifest["package"]["name"].as_str().expect("a name");
        // `.ci/cache.sh` keeps the workspace's own packages out of its cache by these names.
        let prefix = name.split('-').next().unwrap_or(name);
        assert!(["kvclient", "kvctl", "kvnode", "kvsim"].contains(&prefix), "{member} is named {name}");
    }
}
