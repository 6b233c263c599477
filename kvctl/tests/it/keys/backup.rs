//! Backups under concurrent writes, corrupt backups, resuming after a kill, and restores into another cluster size.

use std::fmt::Write;
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kvclient::{Client, Config, PutOptions};
use kvnode_runtime::clock;
use testkit::wait::eventually;

use super::{LocalTestCluster, run_with_input};

/// The default key count of the resume test. `make test-deep` uses more.
const KEYS: usize = 2500;

/// Returns import lines for `keys` keys, with varied sizes and content types.
fn generate_import_lines(keys: usize) -> String {
    let mut lines = String::new();
    for number in 0..keys {
        let value = "AAEC".repeat(if number % 500 == 7 { 20_000 } else { number % 50 });
        let more = match number % 10 {
            0 => ",\"content_type\":\"text/plain\"",
            1 => ",\"content_type\":\"a/b\",\"content_encoding\":\"gzip\"",
            _ => "",
        };
        // An export marks the short values, which could be plain text.
        let size =
            if (1..=64).contains(&value.len()) { format!(",\"size\":{}", value.len() / 4 * 3) } else { String::new() };
        writeln!(lines, "{{\"key\":\"data/%FF{number:07}\",\"value\":\"{value}\"{more}{size}}}")
            .expect("memory takes it");
    }
    lines
}

fn import(local: &LocalTestCluster, lines: &str) {
    let output = run_with_input(local, "kv import -", lines.as_bytes());
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// Writes keys under `busy/` until `stop` is set. The thread returns the number of acknowledged writes.
fn spawn_writer(local: &LocalTestCluster, stop: &Arc<AtomicBool>) -> std::thread::JoinHandle<usize> {
    let ((endpoints, ca_pem, token), stop) = (local.credentials(), Arc::clone(stop));
    std::thread::spawn(move || {
        let client = Client::new(&Config::new(endpoints, ca_pem, Some(token))).expect("a client");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(async {
            let mut written = 0;
            while !stop.load(Ordering::SeqCst) {
                let key = format!("busy/{written}");
                client.put(key.as_bytes(), "value".into(), &PutOptions::default()).await.expect("written");
                written += 1;
            }
            written
        })
    })
}

#[test]
fn backup_under_writes_restores_into_larger_cluster() {
    let (from, to) = (LocalTestCluster::started(), LocalTestCluster::with_six_nodes());
    let lines = generate_import_lines(1200);
    import(&from, &lines);
    let stop = Arc::default();
    let busy = spawn_writer(&from, &stop);
    std::fs::create_dir(from.path("folder")).expect("made");
    from.succeeds("-q backup file");
    from.succeeds("-q backup folder");
    std::fs::write(from.path("stream"), from.succeeds("-q backup -")).expect("written");
    stop.store(true, Ordering::SeqCst);
    assert!(busy.join().expect("no panic") > 0);
    assert_eq!(std::fs::metadata(from.path("file")).expect("there").permissions().mode() & 0o777, 0o600);

    for name in ["file", "folder", "stream"] {
        let path = from.path(name);
        to.succeeds(&format!("-q restore {}", path.display()));
        to.succeeds("-q kv delete --prefix busy/ --yes");
        assert!(to.succeeds("kv export") == lines, "{name} differs");
        to.succeeds("-q kv delete --prefix data/ --yes");
    }
    assert_eq!(to.succeeds("kv list"), "");
}

#[test]
fn restore_rejects_corrupt_backup_and_keeps_existing_values() {
    let local = LocalTestCluster::started();
    for key in ["a", "b", "c"] {
        local.succeeds(&format!("-q kv put {key} old"));
    }
    local.succeeds("-q backup whole");
    let whole = std::fs::read(local.path("whole")).expect("readable");
    local.succeeds("-q kv delete a");
    local.succeeds("-q kv put b newer");
    let mut changed = whole.clone();
    let value = whole.windows(4).position(|text| text == b"b2xk").expect("a value");
    changed[value] = b'c';
    for (bytes, expected) in [
        (&changed[..], "the checksum does not match"),
        (&whole[..whole.len() / 2], "truncated"),
        (b"{}", "this is not a backup"),
    ] {
        std::fs::write(local.path("damaged"), bytes).expect("written");
        let refused = local.exits(13, "restore damaged");
        assert!(refused.contains(expected) && refused.contains("nothing was changed"), "{refused}");
    }
    local.exits(1, "kv get a");
    assert!(local.succeeds("restore whole --dry-run").contains("would store 1 key: 1 created, 2 kept"));
    local.exits(1, "kv get a");

    let reported = local.json(0, "restore whole");
    assert_eq!((&reported["stored"], &reported["kept"]), (&1.into(), &2.into()), "{reported}");
    assert_eq!((local.succeeds("kv get a"), local.succeeds("kv get b")), ("old".to_owned(), "newer".to_owned()));
    local.exits(13, "restore whole --overwrite");
    assert_eq!(local.succeeds("kv get b"), "newer");
    local.succeeds("-q restore whole --overwrite --yes");
    assert_eq!(local.succeeds("kv get b"), "old");

    std::fs::write(local.path("letter"), "dear").expect("written");
    assert!(local.exits(13, "backup letter").contains("no backup and is not replaced"));
    assert_eq!(std::fs::read(local.path("letter")).expect("readable"), b"dear");
    local.succeeds("-q backup whole");
}

/// Runs kvctl and kills it once `is_time` holds. Returns whether it was still running then.
fn run_and_kill_when(local: &LocalTestCluster, line: &str, is_time: impl Fn() -> bool) -> bool {
    let mut child = local.command(line).spawn().expect("kvctl runs");
    eventually("the moment to kill it", || is_time() || child.try_wait().expect("a child").is_some());
    let was_at_work = child.try_wait().expect("a child").is_none();
    child.kill().expect("killed, or gone");
    child.wait().expect("it ended");
    was_at_work
}

#[test]
#[ignore = "deep: resume"]
fn killed_backup_and_restore_resume() {
    let keys = std::env::var("KVSTORE_BACKUP_KEYS").map_or(KEYS, |text| text.parse().expect("a number"));
    let local = LocalTestCluster::started();
    let lines = generate_import_lines(keys);
    let started = clock::monotonic_now();
    import(&local, &lines);
    println!("{keys} keys imported in {:?}", started.elapsed());

    let (part, backup) = (local.path("backup.part"), local.path("backup"));
    let started = clock::monotonic_now();
    local.succeeds("-q backup backup");
    println!("the backup took {:?}", started.elapsed());
    // Simulate a killed backup, which leaves a truncated `.part` file.
    let whole = std::fs::read(&backup).expect("readable");
    std::fs::remove_file(&backup).expect("removed");
    std::fs::write(&part, &whole[..whole.len() / 2]).expect("written");
    local.succeeds("-q backup backup --resume");
    assert!(backup.exists() && !part.exists());
    assert!(local.exits(2, "backup backup --resume").contains("omit --resume"));

    local.succeeds("-q kv delete --prefix data/ --yes");
    let is_half_there = || local.run("kv list data/%FF0000300 --key-encoding percent").stdout.lines().count() > 0;
    assert!(run_and_kill_when(&local, "-q restore backup", is_half_there), "the test is too slow for its size");
    let started = clock::monotonic_now();
    local.succeeds("-q restore backup");
    println!("the rest of the restore took {:?}", started.elapsed());
    assert!(local.succeeds("kv export") == lines, "what came back differs");
}
