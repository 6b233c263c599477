//! Tokens that the cluster keeps, as operators with and without a state directory change them.

mod declared;
mod expiry;
mod grants;
mod random_lives;
mod upgrade;

use std::fs;
use std::time::Duration;

use futures_util::future::join_all;
use kvclient::{Client, Config, Options};
use kvnode_api::tokens::{Role, Token};
use serde_json::{Value, json};
use testkit::wait::eventually;

use crate::cluster::local::LocalTestCluster;
use crate::cluster::remote_context::remote_home;
use crate::command::TestHome;

/// An operator whose machine has only a context with an admin token of their own.
struct RemoteOperator(TestHome);

impl RemoteOperator {
    fn new(local: &LocalTestCluster, name: &str) -> Self {
        let (home, flags) = remote_home(local);
        fs::write(home.path().join("token"), local.succeeds(&format!("token create {name} --role admin")))
            .expect("written");
        let operator = Self(home);
        operator.exits(0, &format!("context add local {flags}"));
        operator
    }

    /// Returns standard output and standard error.
    #[track_caller]
    fn exits(&self, code: i32, line: &str) -> (String, String) {
        let run = self.0.run(line);
        assert_eq!(run.exit, code, "kvctl {line}: {run}");
        (run.stdout.trim().to_owned(), run.stderr)
    }
}

/// Reads each key with its token from each of `nodes`, which are positions in the context. Returns the statuses for
/// each read: 200 if it is allowed, and 0 without a response.
fn read_statuses(local: &LocalTestCluster, nodes: &[usize], reads: &[(&str, &str)]) -> Vec<Vec<u16>> {
    let (endpoints, ca_pem, _) = local.credentials();
    let read = async |node: usize, token: &str, key: &str| {
        let mut config = Config::new(vec![endpoints[node].clone()], ca_pem.clone(), Some(token.trim().to_owned()));
        config.timeout = Duration::from_secs(20);
        let options = Options { consistency: Some(kvclient::Consistency::One), ..Options::default() };
        let result = Client::new(&config).expect("a client").get(key.as_bytes(), options).await;
        result.map_or_else(|error| error.problem().map_or(0, |problem| problem.status), |_| 200)
    };
    let all = reads.iter().map(|(token, key)| join_all(nodes.iter().map(|node| read(*node, token, key))));
    tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime").block_on(join_all(all))
}

/// Returns the status that all three nodes give a read.
#[track_caller]
fn status(local: &LocalTestCluster, token: &str, key: &str) -> u16 {
    let statuses = read_statuses(local, &[0, 1, 2], &[(token, key)]).remove(0);
    assert!(statuses.iter().all(|status| *status == statuses[0]), "{statuses:?}");
    statuses[0]
}

fn listed(local: &LocalTestCluster, name: &str) -> Value {
    local
        .json(0, "token list")
        .as_array()
        .expect("a list")
        .iter()
        .find(|row| row["name"] == name)
        .cloned()
        .unwrap_or_default()
}

/// Adds a line to a token file, as `kvnode make-token` and earlier releases of kvctl do. Returns the secret.
pub(crate) fn add_line(file: &std::path::Path, name_and_prefix: &str) -> String {
    let secret = Token::from_random(Role::Read, rand::random());
    let text = format!("{}read {name_and_prefix} {}\n", fs::read_to_string(file).expect("readable"), secret.hash());
    fs::write(file, text).expect("written");
    secret.secret_text().to_owned()
}

fn delete_stores(local: &LocalTestCluster) {
    local.kill(local.pids().values());
    for node in ["a1", "b1", "c1"] {
        fs::remove_dir_all(local.dir().join(node).join("data")).expect("removed");
    }
}

#[test]
fn any_admin_changes_tokens_without_a_state_directory() {
    let local = LocalTestCluster::started();
    let alice = RemoteOperator::new(&local, "alice");
    let (shop, note) = alice.exits(0, "token create shop --allow read:config/ --allow write:shop/ --rate 500");
    assert!(note.contains("a1, b1, c1 reloaded the tokens"), "{note}");
    let row = listed(&local, "shop");
    assert_eq!((&row["grants"], &row["created_by"]), (&json!(["read:config/", "write:shop/"]), &json!("alice")));
    assert!(row["last_used_seconds_ago"].is_null() && local.succeeds("token list").contains("not since the restart"));

    fs::write(local.path("shop"), &shop).unwrap();
    for (line, exit) in [("put shop/a 1", 0), ("list config/", 0), ("put config/a 1", 15), ("list", 15)] {
        local.exits(exit, &format!("kv {line} --token-file shop"));
    }
    local.exits(15, "token list --token-file shop");
    assert!(listed(&local, "shop")["last_used_seconds_ago"].is_u64());

    alice.exits(0, "token update shop --allow read:other/ --rate unlimited");
    assert_eq!([status(&local, &shop, "config/a"), status(&local, &shop, "other/a")], [403, 200]);
    assert!(listed(&local, "shop")["rate"].is_null());
    let (rotated, _) = alice.exits(0, "token rotate shop");
    assert!(listed(&local, "shop")["last_used_seconds_ago"].is_null(), "each secret has its own last use");
    assert_eq!([status(&local, &shop, "other/a"), status(&local, &rotated, "other/a")], [200, 200]);
    alice.exits(0, "token update shop --allow read:other/b");
    assert_eq!([status(&local, &shop, "other/a"), status(&local, &rotated, "other/a")], [403, 403]);

    let (_, note) = alice.exits(0, "token revoke shop");
    assert!(note.contains("shop was in use") && note.contains("shop.previous was in use"), "{note}");
    assert_eq!([status(&local, &shop, "other/a"), status(&local, &rotated, "other/a")], [401, 401]);
    alice.exits(13, "token revoke kvctl");
    alice.exits(2, "token rotate");

    let changes = ["create shop (write)", "update shop (read)", "revoke shop (read)"];
    eventually("the audit log has each change with its author", || {
        let log = local.succeeds("logs --audit -n 1000");
        assert!(!log.contains("other/"), "{log}");
        changes.iter().all(|change| log.lines().any(|line| line.contains(change) && line.contains("alice")))
    });
}

#[test]
fn operators_at_once_lose_no_change() {
    let local = LocalTestCluster::started();
    let alice = RemoteOperator::new(&local, "alice");
    let (endpoints, ..) = local.credentials();
    for round in 0..5 {
        alice.exits(0, &format!("token create t{round}"));
        let lines = [
            format!("token update t{round} --rate 7"),
            format!("token update t{round} --pacing off"),
            format!("token update t{round} --allow write:a/"),
            format!("token create same{round}"),
            format!("token create same{round}"),
        ];
        let exits: Vec<i32> = std::thread::scope(|scope| {
            let through = |(line, endpoint): (&String, &String)| {
                let (line, home) = (format!("{line} --endpoint {endpoint}"), &alice.0);
                scope.spawn(move || home.run(&line).exit)
            };
            let runs: Vec<_> = lines.iter().zip(endpoints.iter().cycle()).map(through).collect();
            runs.into_iter().map(|run| run.join().unwrap()).collect()
        });
        assert!(exits[..3] == [0; 3] && (exits[3] == 0) != (exits[4] == 0), "{exits:?}");
        let row = listed(&local, &format!("t{round}"));
        assert_eq!([&row["rate"], &row["pacing"], &row["prefix"]], [&json!(7), &json!("off"), &json!("a/")]);
    }
}

#[test]
fn a_revocation_reaches_a_node_that_was_down_and_works_without_a_quorum() {
    let local = LocalTestCluster::started();
    let alice = RemoteOperator::new(&local, "alice");
    let [first, second, third, fourth] =
        ["first", "second", "third", "fourth"].map(|name| local.succeeds(&format!("token create {name}")));

    local.kill([&local.pids()["c1"]]);
    assert!(alice.exits(0, "token revoke first").1.contains("c1 did not respond"));
    local.kill([&local.pids()["b1"]]);
    assert!(alice.exits(14, "token revoke second").1.contains("no quorum"));
    for line in ["token update third --rate 5", "token rotate third", "token create other", "backup all"] {
        let (printed, error) = alice.exits(1, line);
        assert!(printed.is_empty() && error.contains("needs a quorum"), "{line}: {error}");
    }
    alice.exits(0, "backup all --consistency one");
    assert_eq!(read_statuses(&local, &[0], &[(&second, "k")]), [[401]]);

    local.succeeds("cluster down");
    assert!(local.exits(0, "token revoke third").contains("no node is running"));
    fs::write(local.path("tokens.yaml"), format!("tokens:\n{}", local.succeeds("token generate new --out new")))
        .unwrap();
    for line in
        ["token create other", "token rotate fourth", "token update fourth --rate 5", "token apply -f tokens.yaml"]
    {
        assert!(local.exits(1, line).contains("needs a quorum"), "{line}");
    }
    local.succeeds("cluster up");
    assert_eq!([&first, &second, &third, &fourth].map(|token| status(&local, token, "b/k")), [401, 401, 401, 200]);
}

#[test]
#[ignore = "deep: commands"]
fn a_node_with_an_empty_store_refuses_no_token_until_it_has_merged_a_quorum() {
    let local = LocalTestCluster::started();
    let in_file = add_line(&local.dir().join("tokens"), "in-file");
    local.succeeds("certs sync");
    let old_file = fs::read(local.dir().join("tokens")).unwrap();
    let shop = local.succeeds("token create shop");
    local.succeeds("token revoke in-file");
    let reads = [(&*shop, "k"), (&*in_file, "k")];

    local.succeeds("cluster down");
    fs::write(local.dir().join("tokens"), old_file).unwrap();
    fs::remove_dir_all(local.dir().join("a1/data")).unwrap();
    // Its new id may survive a restart, and one peer is no quorum.
    for line in ["node start b1", "node start a1", "node stop a1 --accept-outage --yes", "node start a1"] {
        local.run(&format!("{line} --timeout 3s"));
    }
    eventually("a1 answers", || read_statuses(&local, &[0], &reads) != [[0], [0]]);
    assert_eq!(read_statuses(&local, &[0, 1], &reads), [[503, 200], [503, 401]]);
    assert!(local.exits(1, "token create other").contains("needs a quorum"));

    local.succeeds("cluster up");
    assert_eq!(read_statuses(&local, &[0, 1, 2], &reads), [[200; 3], [401; 3]]);
}

#[test]
fn a_lost_cluster_gets_its_tokens_from_the_backup_but_no_other_cluster_does() {
    let local = LocalTestCluster::started();
    let alice = RemoteOperator::new(&local, "alice");
    let leaked = local.succeeds("token create leaked");
    let old_state = ["tokens", "admin.token"].map(|file| (file, fs::read(local.dir().join(file)).unwrap()));
    local.succeeds("token rotate --end-old");
    let (shop, _) = alice.exits(0, "token create shop");
    alice.exits(0, "token revoke leaked");
    fs::write(local.path("reader"), &shop).unwrap();
    local.succeeds("backup all --token-file reader");
    local.succeeds("backup part --prefix a/");
    assert!(!fs::read_to_string(local.path("part")).unwrap().contains("tokens"));

    // The state directory knows neither of alice's changes, and its own token is revoked.
    delete_stores(&local);
    old_state.iter().for_each(|(file, content)| fs::write(local.dir().join(file), content).unwrap());
    let restored = local.exits(0, "cluster up --restore-from all");
    assert!(restored.contains("restored the tokens alice, shop"), "{restored}");
    let old_admin = String::from_utf8_lossy(&old_state[1].1);
    assert_eq!([&shop, &leaked, &*old_admin].map(|token| status(&local, token, "k")), [200, 401, 401]);

    let rehearsal = LocalTestCluster::named("rehearsal");
    let backup = local.path("all").display().to_string();
    let restored = rehearsal.exits(0, &format!("{} rehearsal --restore-from {backup}", rehearsal.first_up()));
    assert!(restored.contains("tokens are left out"), "{restored}");
    rehearsal.succeeds(&format!("restore {backup}"));
    assert_eq!(status(&rehearsal, &shop, "k"), 401);
    rehearsal.succeeds(&format!("restore {backup} --with-tokens"));
    assert_eq!(status(&rehearsal, &shop, "k"), 200);
}

#[test]
fn a_restore_revives_no_token_that_the_backup_or_this_machine_knows_as_revoked() {
    let local = LocalTestCluster::started();
    let [early, late, kept] = ["early", "late", "kept"].map(|name| local.succeeds(&format!("token create {name}")));
    let statuses = || [&early, &late, &kept].map(|token| status(&local, token, "k"));
    local.succeeds("backup before");

    // This backup has another name for the cluster, and is the only copy of a revocation.
    let (laptop, flags) = remote_home(&local);
    fs::copy(local.dir().join("admin.token"), laptop.path().join("token")).unwrap();
    let laptop = RemoteOperator(laptop);
    laptop.exits(0, &format!("context add prod {flags}"));
    laptop.exits(0, "token revoke early");
    laptop.exits(0, &format!("backup {}", local.path("of-prod").display()));
    delete_stores(&local);
    local.succeeds("cluster up --restore-from of-prod");
    assert_eq!(statuses(), [401, 200, 200]);

    local.succeeds("token revoke late");
    local.succeeds("cluster down --delete-data --yes");
    local.succeeds(&format!("{} --restore-from before", local.first_up()));
    assert_eq!(statuses(), [401, 401, 200]);
}
