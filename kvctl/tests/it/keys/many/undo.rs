//! `--undo-file` of prefix deletes, restores and imports, against a real cluster.
//!
//! Each test checks that a value is either still in the cluster or can be restored from the file.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::process::Command;

use testkit::wait::eventually;

use crate::cluster::local::LocalTestCluster;

fn write(local: &LocalTestCluster, name: &str, text: &str) {
    fs::write(local.path(name), text).expect("written");
}

/// Stores `k/0000` and the following keys, and returns the export of the cluster.
fn fill_and_export(local: &LocalTestCluster, keys: usize) -> String {
    write(local, "fill.env", &(0..keys).map(|number| format!("k/{number:04}=old {number}\n")).collect::<String>());
    local.succeeds("kv import fill.env --overwrite");
    local.succeeds("kv export")
}

fn saved_entries(local: &LocalTestCluster, name: &str) -> String {
    let text = fs::read_to_string(local.path(name)).expect("an undo file");
    text.split_inclusive('\n').filter(|line| line.starts_with("{\"key\"")).collect()
}

#[test]
fn undo_file_holds_exactly_the_replaced_records() {
    let local = LocalTestCluster::started();
    fill_and_export(&local, 1100);
    let binary = r#"{"key":"k/%FF%20%0A","value":"AP8=","content_type":"a/b","content_encoding":"gzip"}"#;
    write(&local, "binary", binary);
    local.succeeds("kv import binary");
    local.succeeds("kv put lease mine --ttl 1h");
    let (before, lease) = (local.succeeds("kv export k/"), local.succeeds("kv export lease"));
    let replaced =
        format!("{}{}{binary}\n{lease}", local.succeeds("kv export k/0001"), local.succeeds("kv export k/1050"));

    let keys = ["lease", "k/1050", "k/%FF%20%0A", "added", "k/0001", "k/1050"];
    write(&local, "new", &keys.map(|key| format!("{{\"key\":\"{key}\",\"value_text\":\"new\"}}\n")).concat());
    local.succeeds("kv import new --overwrite --undo-file first --dry-run");
    assert!(!local.path("first").exists());
    assert_eq!(local.json(0, "kv import new --overwrite --undo-file first")["stored"], 5);
    assert_eq!(saved_entries(&local, "first"), replaced);
    assert_eq!(fs::metadata(local.path("first")).expect("exists").permissions().mode() & 0o777, 0o600);

    let after = local.succeeds("kv export");
    local.succeeds("restore first --overwrite --yes --undo-file second.jsonl.zst");
    assert_eq!(local.succeeds("kv export k/"), before);
    assert!(fs::read(local.path("second.jsonl.zst")).expect("exists").starts_with(b"\x28\xb5\x2f\xfd"));
    local.succeeds("restore second.jsonl.zst --overwrite --yes");
    assert_eq!(local.succeeds("kv export"), after);
}

/// Runs kvctl, and performs `writes` after it saves the undo file but before it changes keys. A full stderr buffer
/// blocks kvctl at that point, where it reports the file.
fn run_with_concurrent_writes(
    local: &LocalTestCluster,
    line: &str,
    file: &str,
    writes: &[&str],
) -> (Option<i32>, String) {
    let (mut output, mut stderr) = UnixStream::pair().expect("a socket pair");
    stderr.set_nonblocking(true).expect("set");
    while stderr.write(b" ").is_ok() {}
    stderr.set_nonblocking(false).expect("set");
    let line = format!("{line} --undo-file {file}");
    let mut child = local.command(&line).stderr(OwnedFd::from(stderr)).spawn().expect("kvctl runs");
    eventually("the undo file is complete", || local.path(file).exists());
    writes.iter().for_each(|line| drop(local.succeeds(line)));
    let mut text = String::new();
    output.read_to_string(&mut text).expect("text");
    (child.wait().expect("it exits").code(), text)
}

#[test]
fn undo_file_protects_concurrent_writes() {
    let local = LocalTestCluster::started();
    fill_and_export(&local, 3);
    write(&local, "new.env", "k/0000=new\nk/0001=new\nk/absent=new\n");
    let writes = ["kv put k/0001 theirs", "kv put k/absent theirs"];
    let (exit, output) = run_with_concurrent_writes(&local, "kv import new.env --overwrite", "first", &writes);
    assert!(exit == Some(14) && output.contains("skipped 2 keys") && output.contains("k/0001"), "{output}");
    let values = ["0000", "0001", "absent"].map(|key| local.succeeds(&format!("kv get k/{key}")));
    assert_eq!(values, ["new", "theirs", "theirs"]);

    let writes = ["kv put k/0001 again", "kv put k/later theirs", "kv delete k/0002"];
    let (exit, output) = run_with_concurrent_writes(&local, "kv delete --prefix k/ --yes", "second", &writes);
    assert!(exit == Some(14) && output.contains("skipped 1 key "), "{output}");
    assert_eq!(local.succeeds("kv list"), "k/0001\nk/later\n");
}

#[test]
fn undo_file_survives_a_full_disk_a_kill_and_a_second_run() {
    let local = LocalTestCluster::started();
    let (before, line) = (fill_and_export(&local, 1500), "kv delete --prefix k/ --yes --undo-file undo");
    let mut limited = Command::new("sh");
    limited.args(["-c", &format!("trap '' XFSZ; ulimit -f 16; exec \"$0\" {line}"), env!("CARGO_BIN_EXE_kvctl")]);
    limited.env_clear().env("KVCTL_STATE_DIR", local.path("state")).current_dir(local.path(""));
    let output = limited.output().expect("sh runs");
    assert!(String::from_utf8_lossy(&output.stderr).contains("no key was changed"), "{output:?}");
    assert!(!local.path("undo").exists() && !local.path("undo.part").exists());
    assert_eq!(local.succeeds("kv export"), before);

    let mut child = local.command(line).spawn().expect("kvctl runs");
    eventually("the first key is deleted", || local.run("kv get k/0000").exit == 1);
    child.kill().expect("killed, or gone");
    child.wait().expect("it exits");
    assert!(local.exits(13, line).contains("undo exists and is not replaced"));
    assert_eq!(saved_entries(&local, "undo"), before);
    // Overwriting changes the ETags, so deletes that are still in flight fail.
    local.succeeds("restore undo --overwrite --yes");
    assert_eq!(local.succeeds("kv export"), before);
}

#[test]
fn undo_file_is_not_taken_for_a_regular_backup() {
    let local = LocalTestCluster::started();
    fill_and_export(&local, 3);
    let backup = local.json(0, "backup dir/")["file"].clone();
    write(&local, "new.env", "a=new\nk/0000=new\n");
    local.succeeds("kv import new.env --overwrite --undo-file dir/undo.jsonl");
    assert_eq!(local.json(0, "restore dir --dry-run")["file"], backup);
    local.succeeds("backup dir --keep 1");
    assert!(local.exits(13, "backup dir/undo.jsonl").contains("an undo file"));
    assert_eq!(local.json(0, "restore dir/undo.jsonl --dry-run")["keys"], 1);
    for name in [
        backup.as_str().expect("a path"),
        "dir",
        "-",
        "s3://bucket/undo",
        "undo.age",
        "undo.gpg",
        "undo.GZ",
        "undo.part",
    ] {
        local.exits(2, &format!("kv delete --prefix k/ --yes --undo-file {name}"));
    }
    local.exits(1, "kv delete --prefix k/ --dry-run --undo-file new.env/undo");
    for line in ["kv delete a", "kv delete a --if-match *", "kv import new.env", "restore dir"] {
        local.exits(2, &format!("{line} --undo-file unused"));
    }
}

#[test]
fn prefix_delete_offers_an_undo_file_on_a_terminal() {
    let local = LocalTestCluster::started();
    for (reply, exit, keys_left, saves) in [("stop", 13, 3, false), ("n", 0, 0, false), ("", 0, 0, true)] {
        let before = fill_and_export(&local, 3);
        let terminal = nix::pty::openpty(None, None).expect("a pseudo-terminal");
        let (mut screen, stdin) = (File::from(terminal.master), terminal.slave.try_clone().expect("cloned"));
        let mut child =
            local.command("kv delete --prefix k/").stdin(stdin).stderr(terminal.slave).spawn().expect("kvctl runs");
        writeln!(screen, "3\n{reply}").expect("typed");
        let mut shown = Vec::new();
        // Linux reports the end of a terminal as an error.
        drop(screen.read_to_end(&mut shown));
        let shown = String::from_utf8_lossy(&shown);
        assert_eq!(child.wait().expect("it exits").code(), Some(exit), "{shown}");
        assert_eq!(local.succeeds("kv list").lines().count(), keys_left);
        let name = shown.split_whitespace().find(|word| word.ends_with(".undo.jsonl")).expect("an offer");
        assert_eq!(local.path(name).exists(), saves);
        if saves {
            local.succeeds(&format!("restore {name}"));
            assert_eq!(local.succeeds("kv export"), before);
        }
    }
}
