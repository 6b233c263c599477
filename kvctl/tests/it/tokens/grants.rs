//! Imports and restores with a token that has several grants.

use std::fs;

use super::LocalTestCluster;

const KEYS: [&str; 5] = ["a/1", "a/b/1", "b/1", "b/2", "c"];

#[test]
fn a_load_stores_all_keys_if_the_grants_together_cover_them_and_otherwise_none() {
    let local = LocalTestCluster::started();
    let rows = |value: &str| KEYS.iter().fold("key,value\n".to_owned(), |text, key| format!("{text}{key},{value}\n"));
    fs::write(local.path("old.csv"), rows("old")).unwrap();
    fs::write(local.path("new.csv"), rows("new")).unwrap();
    local.succeeds("kv import old.csv");
    local.succeeds("backup old.jsonl");
    let holds_only = |value: &str| KEYS.iter().all(|key| local.succeeds(&format!("kv get {key}")).trim() == value);

    let all_grants = ["read", "write:a/", "write:b/", "write:c"];
    for chosen in 1..1 << all_grants.len() {
        let grants = Vec::from_iter((0..all_grants.len()).filter(|at| chosen >> at & 1 == 1).map(|at| all_grants[at]));
        let token = local.succeeds(&format!("token create t{chosen} --allow {}", grants.join(" --allow ")));
        fs::write(local.path("token"), token).unwrap();
        let may_write =
            |key: &&str| grants.iter().filter_map(|it| it.strip_prefix("write:")).any(|it| key.starts_with(it));
        let is_covered = KEYS.iter().all(may_write);
        let exit = if is_covered { 0 } else { 15 };

        let dry_run_exit = if is_covered || grants == ["read"] { 0 } else { 15 };
        local.exits(dry_run_exit, "kv import new.csv --token-file token --dry-run");
        local.exits(exit, &format!("kv import new.csv --token-file token --overwrite --yes --undo-file undo{chosen}"));
        assert!(holds_only(if is_covered { "new" } else { "old" }), "{grants:?}");
        local.exits(exit, "restore old.jsonl --token-file token --overwrite --yes");
        assert!(holds_only("old"), "{grants:?}");
    }
}
