//! Directories of backups: unique names, the choice among them, encryption, retention, timers and the runbook.

mod survival;
mod typos;

use age::secrecy::ExposeSecret;

use super::{LocalTestCluster, run_with_input};

fn file_names(local: &LocalTestCluster, directory: &str) -> Vec<String> {
    let entries = std::fs::read_dir(local.path(directory)).expect("a directory");
    let mut names: Vec<_> =
        entries.map(|entry| entry.expect("an entry").file_name().into_string().expect("text")).collect();
    names.sort();
    names
}

#[test]
fn a_directory_keeps_every_backup_and_restore_picks_the_right_one() {
    let local = LocalTestCluster::started();
    local.succeeds("-q kv put db/host live");
    local.succeeds("-q kv put shop/1 x");
    for flags in ["", "--compress", "--prefix shop/", "--prefix db/"] {
        local.succeeds(&format!("-q backup new/dir/ {flags}"));
    }
    let all = file_names(&local, "new/dir");
    assert_eq!(all.len(), 4, "{all:?}");
    local.succeeds("-q kv delete db/host");
    local.succeeds("-q kv put shop/1 newer");
    let plan = local.json(0, "restore new/dir --dry-run");
    assert_eq!(plan["file"], format!("new/dir/{}", all[1]));
    assert_eq!(["created", "kept", "overwritten", "differing"].map(|field| plan[field].clone()), [1, 1, 0, 1]);
    assert_eq!(local.json(0, "restore new/dir --dry-run --overwrite")["overwritten"], 1);
    assert!(local.exits(0, "restore new/dir").contains("all keys, taken 20"));
    assert_eq!(local.succeeds("kv get db/host"), "live");
    assert!(local.exits(13, &format!("backup new/dir/{}", all[2])).contains("another cluster or prefix"));

    let path = |name: &String| local.path("new/dir").join(name);
    let newest = std::fs::read(path(&all[1])).unwrap();
    std::fs::write(path(&all[1]), &newest[..newest.len() - 9]).unwrap();
    assert!(local.exits(13, "restore new/dir").contains("truncated or corrupt"));
    all[..2].iter().for_each(|name| std::fs::remove_file(path(name)).unwrap());
    let refused = local.exits(13, "restore new/dir");
    assert!(refused.contains("prefix shop/") && refused.contains("prefix db/"), "{refused}");

    // A token for a prefix, on a machine that has neither a state directory nor a home.
    std::fs::write(local.path("token"), local.succeeds("token create shop --role write --prefix shop/")).unwrap();
    local.succeeds("-q kv delete shop/1");
    let (endpoint, ca) = (local.credentials().0.remove(0), local.dir().join("certs/ca.pem"));
    for (name, exit) in [(&all[2], 0), (&all[3], 15)] {
        let mut command =
            local.command(&format!("restore - --endpoint {endpoint} --ca-file {} --token-file token", ca.display()));
        let output = command.env_clear().stdin(std::fs::File::open(path(name)).unwrap()).output().unwrap();
        assert_eq!(output.status.code(), Some(exit), "{}", String::from_utf8_lossy(&output.stderr));
    }
    assert_eq!(local.succeeds("kv get shop/1"), "x");
}

#[test]
fn encrypted_backups_expire_without_their_key_and_leftovers_are_removed() {
    let (local, key) = (LocalTestCluster::started(), age::pq::Identity::generate());
    std::fs::write(local.path("public"), key.to_public().to_string()).unwrap();
    std::fs::write(local.path("private"), key.to_string().expose_secret()).unwrap();
    let backup = "backup dir --compress --encrypt-to public --keep 2";
    local.succeeds("-q kv put k secret");
    local.exits(0, backup);
    let first = file_names(&local, "dir").remove(0);
    for name in ["mine.jsonl", &format!("{first}.part")] {
        std::fs::write(local.path("dir").join(name), "text").unwrap();
    }
    local.exits(0, backup);
    assert_eq!(local.json(0, backup)["deleted"][0], format!("dir/{first}"));
    assert_eq!(file_names(&local, "dir").len(), 3);
    local.succeeds("-q kv delete k");
    assert!(local.exits(15, "restore dir").contains("--identity"));
    local.succeeds("-q restore dir --identity private");
    assert_eq!(local.succeeds("kv get k"), "secret");

    let units = local.succeeds(&format!("{backup} --schedule daily --unit-dir units -o json"));
    let units: serde_json::Value = serde_json::from_str(&units).unwrap();
    assert!(units["timer"]["text"].as_str().unwrap().contains("OnCalendar=daily"));
    assert_eq!(file_names(&local, "units").len(), 2);
    let command = units["service"]["text"].as_str().unwrap().lines().find_map(|line| line.strip_prefix("ExecStart="));
    let (before, mut shell) = (file_names(&local, "dir"), std::process::Command::new("/bin/sh"));
    let output = shell.args(["-c", command.unwrap()]).env_clear().current_dir("/").output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    assert_eq!(file_names(&local, "dir")[0], before[1]);

    // A failed backup, or one without a quorum, must not cause retention to delete a good one.
    let (before, pids) = (file_names(&local, "dir"), local.pids());
    local.kill(pids.values().take(2));
    assert_ne!(local.run("backup dir --keep 1").exit, 0);
    assert_eq!(file_names(&local, "dir"), before);
    assert!(local.exits(0, "backup dir --keep 1 --consistency one").contains("--keep deletes nothing"));
    assert_eq!(file_names(&local, "dir").len(), before.len() + 1);
}

#[test]
fn the_last_entry_of_an_import_wins_with_and_without_overwrite() {
    let local = LocalTestCluster::started();
    for (prefix, flag) in [("a/", ""), ("b/", "--overwrite")] {
        let rows: String = (0..240).map(|row| format!("{};{}\r\n", row % 120, row / 120)).collect();
        let line = format!("kv import - --add-prefix {prefix} {flag}");
        assert!(run_with_input(&local, &line, format!("\u{feff}key;value\r\n{rows}").as_bytes()).status.success());
        assert_eq!(local.succeeds(&format!("kv export {prefix}")).matches("\"MQ==\"").count(), 120);
    }
}

#[test]
fn the_restore_runbook_works_as_written() {
    let local = LocalTestCluster::started();
    let follow = |heading: &str| {
        let mut sections = testkit::manual("runbooks/restore.md").split("\n## ");
        let section = sections.find(|section| section.starts_with(heading)).expect("a section");
        for line in section.lines().filter_map(|line| line.strip_prefix("$ kvctl ")) {
            let line = line.replace("NAME", "local");
            local.succeeds(&line.replace("/var/backups/", "backups/").replace("cluster up", &local.first_up()));
        }
    };
    for key in ["shop/1", "shop/2", "config/mode", "other"] {
        local.succeeds(&format!("-q kv put {key} good"));
    }
    let saved = local.succeeds("kv export");
    follow("Afterwards");
    local.succeeds("-q kv delete --prefix shop/ --yes");
    local.succeeds("-q kv delete other");
    follow("After a mistaken delete");
    assert_eq!(local.succeeds("kv list"), "config/mode\nshop/1\nshop/2\n");
    local.succeeds("-q kv put config/mode bad");
    follow("After a mistaken overwrite");
    assert_eq!(local.succeeds("kv get config/mode"), "good");
    local.kill(local.pids().values());
    follow("After losing the cluster");
    assert_eq!(local.succeeds("kv export"), saved);
}

#[test]
fn the_cluster_remembers_its_last_complete_backup() {
    let local = LocalTestCluster::started();
    let recorded = || local.json(0, "cluster status")["last_backup"].clone();
    std::fs::write(local.path("token"), local.succeeds("token create backup --role read")).unwrap();
    local.succeeds("-q backup dir/ --prefix shop/");
    local.succeeds("-q backup dir/ --consistency one");
    assert!(recorded().is_null());
    local.succeeds("-q backup dir/ --token-file token");
    assert_eq!(recorded()["overdue"], false);
    assert!(local.succeeds("cluster status").contains("last backup"));
    local.succeeds(&format!("-q backup dir/ --warn-after 0s --context {}", local.context_to("a1", None)));
    // The other nodes learn of the backup when they collect health reports for a request.
    let (endpoints, ca_pem, token) = local.credentials();
    let client = kvclient::Client::new(&kvclient::Config::new(endpoints[1..].to_vec(), ca_pem, Some(token))).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(client.health()).unwrap();
    local.kill([&local.pids()["a1"]]);
    let metrics = runtime.block_on(client.metrics()).unwrap();
    assert!(
        metrics.contains("\nkvnode_last_backup_timestamp_seconds ") && metrics.contains("backup_max_age_seconds 0")
    );
    let checks: serde_json::Value = serde_json::from_str(&local.run("doctor -o json").stdout).unwrap();
    let check = checks.as_array().unwrap().iter().find(|check| check["check"] == "local: backup").unwrap();
    assert_eq!(check["grade"], "warning", "{check}");
}
