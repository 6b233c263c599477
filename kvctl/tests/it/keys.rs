//! `kv` commands against a real cluster: binary keys and values round-trip through every input and output.
//!
//! Streams and files are compared as bytes, to catch added newlines and text conversion. `renew` covers TTLs, `many`
//! bulk operations, `backup` backups, `retries` lost responses and `watch` change streams.

mod backup;
mod backup_files;
pub(crate) mod balancer;
mod many;
mod renew;
mod retries;
mod watch;

use std::ffi::OsStr;
use std::io::Write;
use std::os::unix::ffi::OsStrExt;
use std::process::{Output, Stdio};

use crate::cluster::local::LocalTestCluster;

/// Returns every byte value, followed by line and stream terminators.
fn all_bytes() -> Vec<u8> {
    (0..=u8::MAX).chain(*b"\r\n\0\x1a\n").collect()
}

fn run_with_input(local: &LocalTestCluster, line: &str, input: &[u8]) -> Output {
    let mut command = local.command(line);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("kvctl runs");
    child.stdin.take().expect("piped").write_all(input).expect("it reads");
    child.wait_with_output().expect("it ends")
}

fn stdout(local: &LocalTestCluster, line: &str) -> Vec<u8> {
    let output = local.command(line).output().expect("kvctl runs");
    assert!(output.status.success(), "kvctl {line}: {}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

#[test]
fn binary_values_round_trip_through_streams_and_files() {
    let local = LocalTestCluster::started();
    let (given, taken) = (local.path("given"), local.path("taken"));
    for value in [all_bytes(), Vec::new(), b"\n".to_vec(), vec![0; 70_000]] {
        let length = value.len();
        std::fs::write(&given, &value).expect("written");
        let put = run_with_input(&local, "kv put by-stream -", &value);
        assert!(put.status.success() && put.stdout.is_empty(), "{}", String::from_utf8_lossy(&put.stderr));
        local.succeeds("-q kv put by-file --file given");
        for key in ["by-stream", "by-file"] {
            assert!(stdout(&local, &format!("kv get {key}")) == value, "{key} of {length} bytes differs");
            assert_eq!(stdout(&local, &format!("kv get {key} --file taken")), b"");
            assert!(std::fs::read(&taken).expect("written") == value, "{key} of {length} bytes differs in the file");
        }
    }
}

#[test]
fn binary_keys_round_trip_in_every_encoding() {
    let local = LocalTestCluster::started();
    // Each key in both encodings: slash, percent sign, newline, invalid UTF-8, NUL and space.
    let keys =
        [("a%2Fb", "YS9i"), ("%25", "JQ=="), ("%0A", "Cg=="), ("%FF%FE", "//4="), ("%00", "AA=="), ("%20", "IA==")];
    for (percent, base64) in keys {
        local.succeeds(&format!("-q kv put --key-encoding percent {percent} of-{percent}"));
        let read = local.succeeds(&format!("kv get --key-encoding base64 {base64}"));
        assert_eq!(read, format!("of-{percent}"));
    }
    let mut raw = local.command("kv get");
    let read = raw.arg(OsStr::from_bytes(b"\xff\xfe")).output().expect("kvctl runs");
    assert_eq!(read.stdout, b"of-%FF%FE", "{}", String::from_utf8_lossy(&read.stderr));
    let listed = local.succeeds("kv list --key-encoding base64");
    assert_eq!(listed.lines().collect::<Vec<_>>(), ["AA==", "Cg==", "IA==", "JQ==", "YS9i", "//4="], "in byte order");
    let run = local.run("kv list");
    assert!(run.exit == 0 && run.stderr.contains("3 keys are not plain text"), "{run}");
    for (percent, _) in keys {
        local.succeeds(&format!("-q kv delete --key-encoding percent {percent}"));
    }
    assert_eq!(local.succeeds("kv list"), "");
}

#[test]
fn missing_key_fails_get_but_not_delete() {
    let local = LocalTestCluster::started();
    let run = local.run("kv get nothing");
    insta::assert_snapshot!(run, @r"
    error: there is no key nothing
    exit 1
    ");
    std::fs::write(local.path("kept"), "old").expect("written");
    local.exits(1, "kv get nothing --file kept");
    assert_eq!(std::fs::read_to_string(local.path("kept")).ok().as_deref(), Some("old"));
    let first = local.json(0, "kv put some thing");
    assert_eq!((&first["key"], &first["created"]), (&"some".into(), &true.into()), "{first}");
    assert_eq!(local.json(0, "kv put some thing-else")["created"], false);
    for _ in 0..2 {
        local.succeeds("-q kv delete some");
        local.exits(1, "kv get some");
    }
    insta::assert_snapshot!(local.run("kv delete some"), @r"
    some did not exist
    exit 0
    ");
    local.exits(1, "kv put some --file nowhere");
    local.exits(2, "kv put --key-encoding percent %zz value");
}

#[test]
fn list_honours_prefix_range_limit_and_delimiter() {
    let local = LocalTestCluster::started();
    for key in ["a/1", "a/2", "a/3", "b"] {
        local.succeeds(&format!("-q kv put {key} value"));
    }
    for (options, expected) in [
        ("", &["a/1", "a/2", "a/3", "b"][..]),
        ("a/", &["a/1", "a/2", "a/3"]),
        ("--start a/2 --end b", &["a/2", "a/3"]),
        ("--limit 1", &["a/1"]),
        ("c", &[]),
        ("--delimiter /", &["a/", "b"]),
        ("--delimiter / --limit 1", &["a/"]),
        ("a/ --delimiter /", &["a/1", "a/2", "a/3"]),
    ] {
        let listed = local.succeeds(&format!("kv list {options}"));
        assert_eq!(listed.lines().collect::<Vec<_>>(), expected, "{options}");
    }
    assert_eq!(local.json(0, "kv list --delimiter /")[0]["prefix"], "a/");
    assert_eq!((local.succeeds("kv count a/"), &local.json(0, "kv count")["count"]), ("3\n".to_owned(), &4.into()));
    let items = local.json(0, "kv list a/ --values --limit 1");
    assert_eq!(items.as_array().map(Vec::len), Some(1), "{items}");
    assert!(items.to_string().contains("dmFsdWU="), "the value in base64: {items}");
    assert!(local.exits(2, "kv list --values").contains("-o jsonl"));
}

#[test]
fn increments_and_puts_can_keep_the_expiry_time() {
    let local = LocalTestCluster::started();
    let expiry = || local.json(0, "kv list n")[0]["expires_at"].clone();
    assert_eq!(local.succeeds("kv increment n --ttl 1h"), "1\n");
    let first = expiry();
    assert_eq!(local.json(0, "kv increment n --by -3 --ttl 2h")["value"], -2);
    local.succeeds("kv put n text --keep-ttl");
    assert!(first.is_string() && expiry() == first);
    local.exits(1, "kv increment n");
    local.exits(13, "kv put n 5 --keep-ttl --create");
    assert_eq!(local.succeeds("kv get n"), "text");
}

#[test]
fn a_listing_is_whole_at_any_limit_and_for_a_reader_that_pauses_past_its_timeout() {
    let local = LocalTestCluster::started();
    let keys: Vec<String> = (0..3500).map(|number| format!("{number:0100}")).collect();
    let unsorted: String = keys.iter().rev().map(|key| format!("{{\"key\":\"{key}\",\"value\":\"AA==\"}}\n")).collect();
    assert!(run_with_input(&local, "kv import - --overwrite", unsorted.as_bytes()).status.success());

    for limit in [999, 1000, 1001, 1999, 2000, 2001, 3000, 3500, 5000] {
        let listed = String::from_utf8(stdout(&local, &format!("kv list --limit {limit}"))).expect("text");
        assert!(listed.lines().eq(keys.iter().take(limit)), "{limit}");
    }

    // A page is larger than a pipe, so kvctl blocks while it has asked for the next one.
    let paused = local.command("kv list --timeout 2s").stdout(Stdio::piped()).spawn().expect("kvctl runs");
    kvnode_runtime::clock::pause_thread(std::time::Duration::from_secs(6));
    let output = paused.wait_with_output().expect("it ends");
    assert!(output.status.success() && String::from_utf8_lossy(&output.stdout).lines().eq(&keys));
}
