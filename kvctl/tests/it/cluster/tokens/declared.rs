//! Tokens that cluster.yaml declares.

use std::fs;

use super::{LocalTestCluster, RemoteOperator, status};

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
