//! Bulk operations: export and import round-trip, and a prefix delete needs confirmation.

mod dry_run;
mod undo;

use std::io::Read;
use std::process::Stdio;

use super::{LocalTestCluster, run_with_input};

#[test]
fn binary_keys_round_trip_through_import_and_export() {
    let local = LocalTestCluster::started();
    let lines = [
        r#"{"key":"%2E","value":"aGk="}"#,
        r#"{"key":"%00%FF","value":"AAEC/w==","content_type":"a/b; c=\"d\"","content_encoding":"gzip"}"#,
        r#"{"key":"a%20b","value":"","expires_at":"2030-01-31T12:00:00.000000Z"}"#,
    ];
    let imported = run_with_input(&local, "kv import - -o json", lines.join("\n").as_bytes());
    let reported: serde_json::Value = serde_json::from_slice(&imported.stdout).expect("a document");
    assert_eq!(
        reported,
        serde_json::json!({"stored": 3, "kept": 0, "ended": 0, "refused": 0, "locked": 0, "omitted": 0})
    );
    let exported = local.succeeds("kv export");
    let exported: Vec<&str> = exported.lines().collect();
    // Keys are in byte order. The expiry time shifts slightly, because the node recomputes it from a TTL.
    assert_eq!(exported[..2], [lines[1], lines[0]]);
    assert!(exported[2].starts_with(r#"{"key":"a%20b","value":"","expires_at":"2030-01-31T12:00:0"#), "{exported:?}");
    assert_eq!(exported.len(), 3);

    // Import also accepts a listing, the format of release 0.1.0.
    std::fs::write(local.path("listed"), local.succeeds("kv list --values -o jsonl")).expect("written");
    local.succeeds("-q kv put --key-encoding percent a%20b newer");
    assert!(local.succeeds("kv import listed -o json").contains("\"kept\": 3"));
    assert_eq!(local.succeeds("kv get --key-encoding percent a%20b"), "newer");
    local.succeeds("-q kv import listed --overwrite");
    assert_eq!(local.succeeds("kv get --key-encoding percent a%20b"), "");
    for format in ["json", "jsonl"] {
        let printed = local.succeeds(&format!("kv get --key-encoding percent a%20b -o {format}"));
        std::fs::write(local.path("one"), printed).expect("written");
        local.succeeds("-q kv import one --overwrite");
    }

    std::fs::write(local.path("wrong"), "{\"key\":\"new\",\"value\":\"\"}\nnonsense\n\n{\"key\":\"x\"}\n")
        .expect("written");
    let refused = local.exits(2, "kv import wrong");
    assert!(refused.contains("2 lines") && refused.contains("line 2: ") && refused.contains("line 4: "), "{refused}");
    local.exits(1, "kv get new");
}

#[test]
#[ignore = "deep: resume"]
fn export_that_loses_its_quorum_is_refused_as_partial() {
    let local = LocalTestCluster::started();
    let rows: String = (0..4_000).map(|number| format!("shop/{number},{number:0200}\n")).collect();
    std::fs::write(local.path("keys.csv"), rows).expect("written");
    local.succeeds("-q kv import keys.csv --overwrite");

    // A page is larger than the pipe, so the export waits in its first one.
    let mut export = local.command("kv export").stdout(Stdio::piped()).spawn().expect("kvctl");
    let (mut pipe, mut output) = (export.stdout.take().expect("a pipe"), vec![0]);
    pipe.read_exact(&mut output).expect("it has begun");
    local.kill(local.pids().values().skip(1));
    pipe.read_to_end(&mut output).expect("read");
    assert!(!export.wait().expect("it has ended").success());

    local.succeeds("-q cluster up");
    std::fs::write(local.path("part.jsonl"), &output).expect("written");
    let import = "kv import part.jsonl --add-prefix copy/";
    assert!(local.exits(13, import).contains("--allow-partial"));
    assert_eq!(local.succeeds("kv count copy/").trim(), "0");

    local.succeeds(&format!("{import} --allow-partial"));
    let whole_lines = String::from_utf8_lossy(&output).matches('\n').count();
    assert_eq!(local.succeeds("kv count copy/").trim(), whole_lines.to_string());
}

#[test]
fn prefix_delete_shows_count_and_needs_confirmation() {
    let local = LocalTestCluster::started();
    let lines: String = (0..250).map(|number| format!("{{\"key\":\"old/{number}\",\"value\":\"\"}}\n")).collect();
    assert!(run_with_input(&local, "kv import -", lines.as_bytes()).status.success());
    local.succeeds("-q kv put older stays");
    assert!(local.succeeds("kv delete --prefix old/ --dry-run").contains("250: keys with the prefix old/"));
    assert!(local.exits(13, "kv delete --prefix old/").contains("This deletes 250 keys with the prefix old/."));
    assert_eq!(local.succeeds("kv list").lines().count(), 251);
    let deleted = local.json(0, "kv delete --prefix old/ --yes");
    assert_eq!(deleted, serde_json::json!({"prefix": "old/", "deleted": 250}));
    assert_eq!(local.succeeds("kv list"), "older\n");
    let long = local.succeeds("kv list --long");
    assert_eq!(long, "      size  expires  key\n       5 B  never    older\n");
}
