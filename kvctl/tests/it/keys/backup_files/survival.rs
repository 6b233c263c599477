//! The last good backup survives a recreated cluster, a mass delete, a wrong clock and a second schedule.

use std::fs;

use age::secrecy::ExposeSecret;

use super::{LocalTestCluster, file_names};
use crate::keys::balancer::{self, BalancerMode};

/// Runs a backup, and returns its file.
fn back_up(local: &LocalTestCluster, arguments: &str) -> String {
    local.json(0, &format!("backup {arguments}"))["file"].as_str().expect("a path").to_owned()
}

fn rename_backup(local: &LocalTestCluster, file: &str, from: &str, to: &str) -> String {
    let renamed = file.replacen(from, to, 1);
    assert_ne!(renamed, file);
    fs::rename(local.path(file), local.path(&renamed)).expect("renamed");
    renamed
}

#[test]
fn a_recreated_cluster_leaves_the_backups_of_its_predecessor() {
    let local = LocalTestCluster::started();
    local.succeeds("-q kv put precious data");
    let lost = back_up(&local, "dir/ --keep 1");
    back_up(&local, "file");
    local.succeeds("-q cluster down --delete-data --yes");
    local.succeeds(&local.first_up());
    back_up(&local, "dir/ --keep 1");
    let refused = local.exits(13, "restore dir");
    assert!(refused.contains("is empty") && refused.contains(&lost), "{refused}");
    local.succeeds("-q kv put heartbeat 1");
    back_up(&local, "dir/ --keep 1");
    assert!(local.path(&lost).exists());
    assert!(local.exits(13, "backup file").contains("another cluster"));
}

#[test]
fn restore_does_not_pick_the_backup_from_after_a_loss_or_of_another_cluster() {
    let local = LocalTestCluster::started();
    let fill = |prefix: &str, keys: usize| {
        let rows: String = (0..keys).map(|number| format!("{prefix}{number},v\n")).collect();
        fs::write(local.path("keys.csv"), rows).expect("written");
        local.succeeds("-q kv import keys.csv");
    };
    fill("shop/", 20);
    let whole = back_up(&local, "whole/");
    fill("users/", 100);
    let part = back_up(&local, "part/");
    local.succeeds("-q kv delete --prefix shop/ --yes");
    fill("shop/new", 1);
    // The backup before the newest one shows no drop either.
    let [_, after_part] = [(); 2].map(|()| back_up(&local, "part/"));
    local.succeeds("-q kv delete --prefix users/ --yes");
    let after_whole = back_up(&local, "whole/");

    for (arguments, files) in [("whole", [&whole, &after_whole]), ("part --prefix shop/", [&part, &after_part])] {
        let refused = local.exits(13, &format!("restore {arguments}"));
        assert!(files.iter().all(|file| refused.contains(*file)), "{refused}");
        local.succeeds(&format!("-q restore {} --prefix shop/", files[1]));
        assert_eq!(local.succeeds("kv count").trim(), "1");
    }
    local.succeeds("-q restore part --prefix users/");

    local.succeeds("-q cluster down --delete-data --yes");
    local.succeeds(&local.first_up().replacen("cluster up", "cluster up other", 1));
    local.succeeds("-q restore part");
    local.succeeds("-q kv delete users/1");
    assert!(local.exits(13, "restore part").contains("--cluster local"));
    local.exits(1, "kv get users/1");
    for arguments in ["part --cluster local", "part --yes", &after_part] {
        local.succeeds(&format!("-q restore {arguments}"));
    }
    local.succeeds("-q cluster down --delete-data --yes");
}

#[test]
fn behind_a_load_balancer_only_backups_with_a_cluster_id_are_replaced() {
    let local = LocalTestCluster::started();
    local.succeeds("-q kv put key value");
    let through = balancer::start(&local, BalancerMode::Faithful);
    for target in ["dir/ --keep 1", "dir/ --keep 1", "file", "file"] {
        back_up(&local, &format!("{target} {through}"));
    }
    assert_eq!(file_names(&local, "dir").len(), 1);
    back_up(&local, "file");

    let through = balancer::start(&local, BalancerMode::HidesClusterId);
    back_up(&local, &format!("doubt/ --keep 1 {through}"));
    assert!(local.exits(0, &format!("backup doubt/ --keep 1 {through}")).contains("has no cluster id"));
    assert_eq!(file_names(&local, "doubt").len(), 2);
    back_up(&local, &format!("unknown {through}"));
    assert!(local.exits(13, &format!("backup unknown {through}")).contains("cluster id is missing"));
    // A backup through an endpoint is named after it. Only the first line of a replaced file is read.
    let text = fs::read_to_string(local.path("unknown")).unwrap();
    let (_, rest) = text.split_once(r#""cluster":""#).expect("a header");
    let (name, _) = rest.split_once('"').expect("a name");
    let without_id = text.replacen(name, "local", 1).into_bytes();
    fs::write(local.path("job"), &without_id).unwrap();
    for keeps_a_copy in [true, false] {
        let output = local.exits(0, "backup job");
        assert_eq!(output.contains("kept as job.without-id-"), keeps_a_copy, "{output}");
    }
    let kept = file_names(&local, "").into_iter().find(|name| name.starts_with("job.")).expect("a copy");
    assert_eq!(fs::read(local.path(&kept)).unwrap(), without_id);
    rename_backup(&local, "unknown", "unknown", "unknown.part");
    assert!(local.exits(13, &format!("backup unknown --resume {through}")).contains("unknown cluster"));
}

#[test]
fn the_backup_before_a_mass_delete_survives_also_if_encrypted_or_uncounted() {
    let (local, key) = (LocalTestCluster::started(), age::pq::Identity::generate());
    fs::write(local.path("public"), key.to_public().to_string()).unwrap();
    fs::write(local.path("private"), key.to_string().expose_secret()).unwrap();
    let jobs = ["new --keep 1 --encrypt-to public", "old --keep 1", "old-age --keep 1 --encrypt-to public"];
    local.succeeds("-q kv put precious data");
    let mut good = jobs.map(|job| back_up(&local, job));
    back_up(&local, "named/file");
    local.succeeds("-q kv delete precious");
    let empty = jobs.map(|job| back_up(&local, job));
    // Release 0.3.0 wrote the same files, without a count in their names.
    for old in [1, 2] {
        good[old] = rename_backup(&local, &good[old], "_1keys", "");
        rename_backup(&local, &empty[old], "_0keys", "");
    }
    for file in &good {
        let refused = local.exits(13, &format!("restore {} -i private", file.split('/').next().unwrap()));
        assert!(refused.contains("is empty") && refused.contains(file), "{refused}");
    }
    assert!(local.exits(0, "backup named/file").contains("kept as named/file.before-drop-"));

    local.succeeds("-q kv put heartbeat 1");
    for ((job, file), reason) in jobs.iter().zip(&good).zip(["from 1 to 0 keys", "from 1 to 0 keys", "cannot count"]) {
        let surplus = back_up(&local, job);
        assert!(local.exits(0, &format!("backup {job}")).contains(reason), "{job}");
        assert!(local.path(file).exists() && !local.path(&surplus).exists(), "{job}");
    }
    assert!(local.exits(13, "-q restore new -i private").contains(&format!("such as {}", good[0])));
    local.succeeds(&format!("-q restore named/{}", file_names(&local, "named")[1]));
    assert_eq!(local.succeeds("kv get precious"), "data");

    local.succeeds("-q cluster down --delete-data --yes");
    let listed = local.json(0, "backup --list new");
    assert_eq!([0, 1, 2].map(|row| listed[row]["keys"].clone()), [1, 0, 1]);
    assert_eq!([0, 1].map(|row| listed[row]["notes"][0].clone()), ["before a drop from 1 to 0 keys", "empty"]);
    assert_eq!(local.succeeds(&format!("backup --list {}", good[0])).lines().count(), 2);
    assert!(local.json(0, "backup --list old-age")[0]["keys"].is_null());
    assert_eq!(local.json(0, "backup --list old-age -i private")[0]["keys"], 1);
}

#[test]
fn future_dated_backup_causes_warning_or_refusal() {
    let local = LocalTestCluster::started();
    local.succeeds("-q kv put price old");
    let future = rename_backup(&local, &back_up(&local, "dir/"), "local-20", "local-24");
    assert!(local.exits(0, "-q restore dir").contains("dated in the future"));
    assert!(local.exits(0, "-q backup dir/ --keep 1").contains("dated in the future"));

    // The backup to prefer is one that was interrupted and resumed.
    let newest = back_up(&local, "dir/ --keep 1");
    rename_backup(&local, &newest, "_1keys.jsonl", ".jsonl.part");
    assert_eq!(back_up(&local, "dir/ --resume --keep 1"), newest);
    let refused = local.exits(13, "restore dir");
    assert!(refused.contains(&future) && refused.contains(&newest), "{refused}");
}

#[test]
fn a_second_schedule_for_a_target_replaces_the_first_only_if_confirmed() {
    let local = LocalTestCluster::started();
    let timer = || fs::read_to_string(local.path("units").join(&file_names(&local, "units")[1])).unwrap();
    fs::create_dir(local.path("dir")).unwrap();
    std::os::unix::fs::symlink("dir", local.path("link")).unwrap();
    let monthly = "backup dir/ --schedule monthly --unit-dir units --keep";
    for (keep, is_changed) in [(12, false), (12, false), (13, true)] {
        assert_eq!(local.exits(0, &format!("{monthly} {keep}")).contains("replaces"), is_changed);
    }
    let hourly = "--schedule hourly --keep 24 --unit-dir units";
    for target in ["dir", "link/", "units/../dir/"] {
        let refusal = local.exits(13, &format!("backup {target} {hourly}"));
        assert!(refusal.contains("replaces the schedule \"monthly\"") && refusal.contains("its own directory"));
        assert!(timer().contains("OnCalendar=monthly"));
        local.exits(0, &format!("backup {target} {hourly} --yes"));
        assert!(timer().contains("OnCalendar=hourly"));
        local.exits(0, &format!("{monthly} 12 --yes"));
        assert!(timer().contains("OnCalendar=monthly"));
    }
    local.exits(0, &format!("backup dir/hourly/ {hourly}"));
    assert_eq!(file_names(&local, "units").len(), 4);
}
