//! Several clusters on one machine, and port changes under load. Suggested commands are run as printed.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::sync::atomic::{AtomicBool, Ordering};

use super::local::{LocalTestCluster, free_ports};

/// Returns the suggested command that follows `what` on its line, without the leading `kvctl`.
#[track_caller]
fn suggested_command<'a>(reported: &'a str, what: &str) -> &'a str {
    let line = reported
        .lines()
        .find_map(|line| line.split_once(what))
        .unwrap_or_else(|| panic!("no {what:?} in: {reported}"))
        .1;
    line.strip_prefix("kvctl ").unwrap_or_else(|| panic!("{line}"))
}

#[test]
#[ignore = "deep: commands"]
fn second_cluster_does_not_affect_the_first() {
    let local = LocalTestCluster::started();
    let pids = local.pids();
    let second = local.first_up().replace("cluster up", "cluster up stage");
    let refused = local.exits(1, &second);
    assert!(refused.contains("is in use by pid"), "{refused}");
    let pasted = suggested_command(&refused, "other ports: ");
    assert!(pasted.starts_with("cluster up stage --api-port "), "{refused}");
    let reported = local.exits(0, pasted);
    assert!(reported.contains("Cluster stage is up"), "{reported}");
    assert_eq!(local.succeeds("context show").lines().next(), Some("name        stage"));
    local.exits(0, suggested_command(&reported, "the current context is now stage; to switch back: "));
    assert_eq!(local.pids(), pids, "the first one was not touched");
    let stopped = local.exits(0, "cluster down stage");
    assert!(stopped.contains("to start it again: kvctl cluster up stage"), "{stopped}");
    local.exits(0, "cluster up stage --keep-context");
    assert_eq!(local.pids(), pids, "the choice stays");
    assert_eq!(local.exits(0, "-q cluster down stage --delete-data --yes"), "", "quiet is quiet");
    assert_eq!(local.pids(), pids);
}

/// Returns the options that give a cluster other ports.
fn port_options() -> String {
    let [api, peer, gossip] = free_ports();
    format!("--api-port {api} --peer-port {peer} --gossip-port {gossip}")
}

#[test]
fn no_data_of_another_cluster_is_lost_after_the_selected_one_is_deleted() {
    let local = LocalTestCluster::started();
    local.succeeds("-q kv put precious 1");
    let pids = local.pids();
    local.succeeds(&format!("cluster up stage {}", port_options()));
    local.succeeds("cluster down --delete-data --yes");
    for line in [
        "cluster down --delete-data --yes",
        "cluster down --provider local --delete-data --yes",
        "cluster down --provider aws --delete-data --yes",
        "--context stage terraform destroy --yes",
        "terraform destroy --delete-data --yes",
        "cluster up --start-empty",
        "cluster up --restore-from backups/",
        "node drain a1",
        "kv delete precious",
    ] {
        assert!(local.exits(2, line).contains("no cluster is selected"), "{line}");
    }
    assert_eq!((local.pids(), local.succeeds("--context local kv get precious").as_str()), (pids, "1"));
    assert!(local.exits(10, "--context stage cluster down local --dry-run").contains("--context stage is not used"));
    assert!(local.exits(0, "cluster down local").contains("to start it again: kvctl cluster up local"));

    // `up` comes last, because it selects the cluster.
    for line in ["token rotate", "cluster down", "cluster up"] {
        assert!(local.exits(0, line).contains("no cluster is selected, so this command works on local"), "{line}");
    }
    assert_eq!(local.succeeds("kv get precious"), "1");
}

#[test]
#[ignore = "deep: commands"]
fn the_default_cluster_needs_no_name_unless_it_would_replace_a_deleted_one() {
    let local = LocalTestCluster::new();
    local.succeeds(&format!("{} --keep-context", local.first_up()));
    assert!(!local.exits(0, "cluster down --delete-data --yes").contains("warning"));
    local.succeeds(&format!("cluster up stage {}", port_options()));
    local.succeeds("cluster down --delete-data --yes");
    local.succeeds(&local.first_up());
    local.succeeds("-q kv put greeting hello");
}

#[test]
fn a_local_cluster_leaves_the_context_of_its_namesake_alone() {
    let local = LocalTestCluster::new();
    let one_node = || format!("--provider local --zones a --replicas 1 --accept-zone-outage {}", port_options());
    local.succeeds(&format!("cluster up prod {}", one_node()));
    // Release 0.6.0 let a cluster on hosts take the context of a local one.
    let file = local.path("state/contexts.json");
    let taken = fs::read_to_string(&file).expect("readable").replace(r#""local""#, r#""hosts""#);
    fs::write(&file, &taken).expect("written");

    assert!(local.exits(13, "cluster up prod --provider local").contains("already refers to a cluster on hosts"));
    let stopped = local.exits(0, "cluster down --provider local");
    assert!(stopped.contains("kvctl cluster up prod --provider local"), "{stopped}");
    local.succeeds("cluster down prod --provider local --delete-data --yes");
    assert_eq!(fs::read_to_string(&file).expect("readable"), taken);

    assert!(local.succeeds(&format!("cluster up {}", one_node())).contains("Cluster local is up"));
    assert_eq!(local.json(0, "context show prod")["provider"], "hosts");
}

#[test]
#[ignore = "deep: commands"]
fn the_restore_runbook_leaves_a_second_cluster_alone() {
    let local = LocalTestCluster::started();
    local.succeeds("-q kv put owner local");
    let ports = port_options();
    local.succeeds(&format!("cluster up stage {ports}"));
    local.succeeds("-q kv put owner stage");
    local.succeeds("-q backup backups/");
    let runbook = testkit::manual("runbooks/restore.md");
    let section = runbook.split("\n## ").find(|section| section.starts_with("After losing the cluster"));
    let lines: Vec<&str> =
        section.expect("the section").lines().filter_map(|line| line.strip_prefix("$ kvctl ")).collect();
    assert!(lines.iter().any(|line| line.contains("--delete-data")), "{lines:?}");
    for line in lines {
        let line = line.replace("/var/backups/kv/", "backups/").replace("NAME", "stage");
        local.succeeds(&line.replace("cluster up", &format!("cluster up {ports}")));
    }
    for name in ["local", "stage"] {
        assert_eq!(local.succeeds(&format!("--context {name} kv get owner")), name);
    }
    local.succeeds("cluster down stage --delete-data --yes");
    local.succeeds("context use local");
}

#[test]
#[ignore = "deep: commands"]
fn changing_api_port_restarts_nodes_without_failed_writes() {
    let local = LocalTestCluster::started();
    let (pids, [api, ..]) = (local.pids(), free_ports());
    let done = AtomicBool::new(false);
    let written = std::thread::scope(|scope| {
        let writes = scope.spawn(|| {
            let mut written = 0;
            while !done.load(Ordering::SeqCst) {
                local.exits(0, &format!("kv put moving/{written} value"));
                written += 1;
            }
            written
        });
        let reported = local.run(&format!("cluster up --api-port {api}"));
        done.store(true, Ordering::SeqCst);
        assert_eq!(reported.exit, 0, "{reported}");
        writes.join().expect("every write succeeds")
    });
    assert!(written > 10, "{written}");
    assert_eq!(local.succeeds("kv list moving/").lines().count(), written);
    assert!(local.pids().iter().all(|(node, pid)| pids[node] != *pid), "all were restarted");
    assert!(local.credentials().0.iter().all(|endpoint| endpoint.ends_with(&format!(":{api}"))));
}

#[test]
fn world_readable_state_dir_is_refused() {
    let local = LocalTestCluster::new();
    let state = local.path("state");
    fs::create_dir(&state).expect("made");
    fs::set_permissions(&state, fs::Permissions::from_mode(0o755)).expect("opened");
    let refused = local.exits(13, &local.first_up());
    assert!(refused.contains("nothing was changed; restrict its permissions: chmod 700 "), "{refused}");
    assert_eq!(local.processes().len(), 0);
    assert_eq!(fs::read_dir(&state).expect("readable").count(), 0);
    fs::set_permissions(&state, fs::Permissions::from_mode(0o700)).expect("closed");
}
