//! Tokens that cluster.yaml declares.

use std::fs;

use super::{LocalTestCluster, RemoteOperator, status};
use crate::cluster::health::on_a_terminal;
use crate::cluster::local::free_ports;

#[test]
fn declared_tokens_are_planned_applied_and_pruned_only_on_request() {
    let local = LocalTestCluster::new();
    let generate = |name: &str, flags: &str| {
        let entry = local.succeeds(&format!("token generate {name} {flags} --out {name}.token"));
        (entry, fs::read_to_string(local.path(&format!("{name}.token"))).unwrap())
    };
    let (shop_entry, shop) = generate("shop", "--allow read:config/ --allow write:shop/ --expires 90d");
    let (ci_entry, ci) = generate("ci", "--role read");
    assert!(!shop_entry.contains(shop.trim()) && local.exits(2, "token generate x --out ci.token").contains("exists"));
    let [api, peer, gossip] = local.ports;
    let plain = format!("cluster: local\nports: {{api: {api}, peer: {peer}, gossip: {gossip}}}\n");
    let declare = |entries: &str| fs::write(local.path("c.yaml"), format!("{plain}tokens:\n{entries}")).unwrap();

    declare(&format!("{shop_entry}{ci_entry}"));
    assert!(local.exits(10, "cluster plan -f c.yaml").contains("tokens: 2 to change"));
    local.succeeds("cluster up -f c.yaml");
    assert_eq!(
        [status(&local, &shop, "config/a"), status(&local, &shop, "a"), status(&local, &ci, "a")],
        [200, 403, 200]
    );
    assert!(local.exits(0, "cluster plan -f c.yaml").contains("tokens: nothing to do"));
    let pids = local.pids();

    declare(&shop_entry.replace("read:config/", "read:a"));
    let plan = local.exits(10, "cluster plan -f c.yaml");
    assert!(plan.contains("(was read:config/ write:shop/") && plan.contains("undeclared     ci"), "{plan}");
    assert_eq!(local.json(10, "cluster up -f c.yaml --dry-run").get("tokens"), None, "the report stays one document");
    local.succeeds("cluster up -f c.yaml --yes");
    fs::write(local.path("plain.yaml"), &plain).unwrap();
    local.succeeds("cluster up -f plain.yaml");
    local.exits(2, "cluster up -f plain.yaml --prune-tokens");
    assert_eq!([status(&local, &shop, "a"), status(&local, &ci, "a")], [200, 200]);
    local.succeeds("cluster up -f c.yaml --prune-tokens");
    assert_eq!([status(&local, &shop, "a"), status(&local, &ci, "a")], [200, 401]);

    // An older commit of the file, applied by a pipeline that has only a token.
    let pipeline = RemoteOperator::new(&local, "pipeline");
    let file = pipeline.0.path().join("c.yaml");
    fs::write(&file, format!("cluster: other\ntokens:\n{shop_entry}{ci_entry}")).unwrap();
    assert!(pipeline.exits(2, "token apply -f c.yaml").1.contains("describes cluster other"));
    fs::write(&file, format!("tokens:\n{shop_entry}{ci_entry}")).unwrap();
    pipeline.exits(10, "token apply -f c.yaml --dry-run");
    let (applied, _) = pipeline.exits(0, "token apply -f c.yaml --prune-tokens");
    assert!(applied.contains("stays revoked  ci") && applied.contains("undeclared     pipeline"), "{applied}");
    assert_eq!([status(&local, &shop, "config/a"), status(&local, &ci, "a")], [200, 401]);
    assert_eq!(local.pids(), pids, "no node was restarted");
}

#[test]
fn apply_changes_the_cluster_of_its_file_and_asks_before_it_revokes() {
    let local = LocalTestCluster::started();
    let [api, peer, gossip] = free_ports();
    let entry = local.succeeds("token generate tester --role admin --out tester.token");
    let staging = format!("cluster: staging\nports: {{api: {api}, peer: {peer}, gossip: {gossip}}}\n");
    fs::write(local.path("staging.yaml"), &staging).unwrap();
    local.succeeds("cluster up -f staging.yaml");
    local.succeeds("token create old");
    local.succeeds("context use local");
    let shop = local.succeeds("token create shop");
    let names_in = |context: &str| {
        let rows = local.json(0, &format!("token list --context {context}"));
        Vec::from_iter(rows.as_array().unwrap().iter().map(|row| row["name"].as_str().unwrap().to_owned())).join(" ")
    };

    fs::write(local.path("staging.yaml"), format!("{staging}tokens:\n{entry}")).unwrap();
    let prune = local.command(&format!("token apply -f {} --prune-tokens", local.path("staging.yaml").display()));
    assert_eq!(on_a_terminal(&prune, "no\n"), Some(13));
    assert_eq!(names_in("staging"), "kvctl old");
    assert_eq!(on_a_terminal(&prune, "revoke\n"), Some(0));
    assert_eq!([names_in("staging"), names_in("local")], ["kvctl tester", "kvctl shop"]);

    // The variable was exported for an application of the other cluster.
    let admin_token = local.dir().with_file_name("staging").join("admin.token");
    let mut apply = local.command(&format!("token apply -f staging.yaml --token-file {}", admin_token.display()));
    let applied = apply.env("KVCTL_ENDPOINT", &local.credentials().0[0]).output().unwrap();
    assert!(applied.status.success() && String::from_utf8_lossy(&applied.stderr).contains("cluster: staging"));

    fs::write(local.path("tokens.yaml"), format!("tokens:\n{entry}    expires: 2020-01-31\n")).unwrap();
    local.succeeds("context use staging");
    let applied = local.exits(0, "token apply -f tokens.yaml");
    assert!(applied.contains("cluster: staging") && applied.contains("tester expired at 2020-01-31"), "{applied}");
    local.succeeds("cluster down staging --delete-data --yes");
    local.succeeds("context use local");
    assert_eq!((names_in("local").as_str(), status(&local, &shop, "k")), ("kvctl shop", 200));
}
