//! Dry runs of imports and restores report what the real run refuses.
//!
//! They also must not write, although they send puts to learn the token's role and the size limit.

use std::fs;
use std::path::Path;

use formats::backup::{BackupHeader, BackupWriter};
use serde_json::json;

use crate::cluster::local::LocalTestCluster;
use crate::command::TestHome;

#[test]
fn import_dry_run_checks_fixed_limits_without_a_cluster() {
    let (home, largest) = (TestHome::new(), "x".repeat(1 << 20));
    for (entry, exit, expected) in [
        (json!({"key": "k", "value_text": largest}), 0, "would store 1 key"),
        (json!({"key": "k", "value_text": format!("{largest}x")}), 2, "k: at most 1048576 bytes"),
        (json!({"key": "k", "value": "", "content_type": "t\u{e4}xt"}), 2, "k: Content-Type"),
        (json!({"key": "k", "value": "", "content_encoding": "a;b"}), 2, "k: Content-Encoding"),
        (json!({"key": "k", "value": "", "expires_at": "9999-12-31T00:00:00Z"}), 2, "k: expires_at is too far"),
        (json!({"key": "k", "value": "", "expires_at": "2001-01-01T00:00:00Z"}), 0, "would store"),
    ] {
        fs::write(home.path().join("file"), entry.to_string()).expect("written");
        let run = home.run("kv import file --dry-run");
        assert!(run.exit == exit && run.to_string().contains(expected), "{run}");
    }
}

#[test]
fn dry_runs_check_the_cluster_limit_and_the_token() {
    let local = LocalTestCluster::new();
    let kvnode = Path::new(env!("CARGO_BIN_EXE_kvctl")).with_file_name("kvnode");
    let script = format!("#!/bin/sh\nexec '{}' \"$@\" --max-value-size 300B\n", kvnode.display());
    testkit::executable::write(&local.path("kvnode"), script);
    local.succeeds(&format!("{} --kvnode ./kvnode", local.first_up()));
    let items = [("a", 100), ("b", 101), ("c", 900)]
        .map(|(key, triples)| json!({"key": key, "etag": "", "value": "AAAA".repeat(triples)}));
    let (mut writer, mut backup) = BackupWriter::begin(BackupHeader::new("local", None, b"", 0));
    backup.extend(writer.page(serde_json::from_value(json!(items)).expect("items"), 0).expect("values"));
    backup.extend(writer.end(0).1);
    fs::write(local.path("file"), backup).expect("written");

    for (exit, line, stored) in [
        (2, "kv import file --dry-run", ""),
        (2, "kv import file", ""),
        (1, "restore file --dry-run", ""),
        (1, "restore file", "a\n"),
    ] {
        let output = local.exits(exit, line);
        assert!(["2 keys", "b: at most 300 ", "c: at most 300 "].iter().all(|part| output.contains(part)), "{output}");
        assert_eq!(local.succeeds("kv list"), stored);
    }

    for (name, flags) in [("reader", "--role read"), ("limited", "--role write --prefix b")] {
        fs::write(local.path(name), local.succeeds(&format!("-q token create {name} {flags}"))).expect("written");
    }
    for line in ["kv import file --overwrite", "restore file --overwrite", "kv delete --prefix a"] {
        local.exits(15, &format!("{line} --dry-run --token-file limited"));
        assert!(local.exits(0, &format!("{line} --dry-run --token-file reader")).contains("needs a write token"));
        local.exits(15, &format!("{line} --yes --undo-file undo --token-file reader"));
        assert!(!local.path("undo").exists());
    }
}
