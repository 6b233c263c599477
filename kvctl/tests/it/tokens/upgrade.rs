//! Tokens of every kind through an upgrade from the last release, a rollback and a second upgrade.

use std::fs;
use std::path::{Path, PathBuf};

use super::{LocalTestCluster, add_line, status};
use crate::cluster::rolling::run_released;

#[test]
#[ignore = "deep: upgrade"]
fn tokens_survive_an_upgrade_and_a_rollback() {
    let Some(previous) = std::env::var_os("KVSTORE_PREVIOUS_KVNODE").map(PathBuf::from) else {
        return testkit::skip("the upgrade test needs KVSTORE_PREVIOUS_KVNODE");
    };
    let local = LocalTestCluster::new();
    let old_kvctl = |line: &str| run_released(&local, &previous.with_file_name("kvctl"), line);
    let current = Path::new(env!("CARGO_BIN_EXE_kvctl")).with_file_name("kvnode");
    let roll = |binary: &Path| format!("rolling-restart --upgrade {} --dwell 0s", binary.display());
    old_kvctl(&local.first_up());
    let kinds = ["--role admin", "--prefix a/", "--expires 90d --rate 900 --pacing off", "--prefix a/ --rate 900"];
    let mut valid: Vec<String> = (0..4).map(|at| old_kvctl(&format!("token create old{at} {}", kinds[at]))).collect();
    let metrics = old_kvctl("token create scraper --role metrics");
    valid.push(old_kvctl("token rotate old1"));
    valid.push(add_line(&local.dir().join("tokens"), "line"));
    old_kvctl("certs sync");
    let declare = |secrets: &[&str]| {
        let hashes: Vec<_> = secrets.iter().map(|it| kvnode_api::tokens::TokenHash::of(it.as_bytes())).collect();
        let entry = serde_json::json!({ "name": "web", "hash": hashes, "allow": ["read:a/"] });
        fs::write(local.path("tokens.yaml"), format!("tokens: [{entry}]\n")).unwrap();
        format!("token apply -f {}", local.path("tokens.yaml").display())
    };
    old_kvctl(&declare(&["second", "first"]));
    valid.push("second".to_owned());
    let (first, third) = ("first".to_owned(), "third".to_owned());
    let check = |valid: &[String], revoked: &[&String]| {
        assert!(
            valid.iter().all(|token| status(&local, token, "a/k") == 200) && status(&local, &metrics, "a/k") == 403
        );
        assert!(revoked.iter().all(|token| status(&local, token, "a/k") == 401));
    };

    local.succeeds(&format!("{} --node a1", roll(&current)));
    check(&valid, &[]);
    let early = local.succeeds("token create early");
    valid.push(local.succeeds("token create mixed --prefix a/"));
    local.succeeds("token revoke early");
    let two = local.succeeds("token create two --allow read:a/ --allow read:b/");
    local.succeeds(&declare(&["second", "first"]));
    for line in ["token update old1 --rate 500", &declare(&["third", "second"])] {
        assert!(local.exits(13, line).contains("finish the upgrade"), "{line}");
    }
    check(&valid, &[&early, &third]);

    local.succeeds(&roll(&current));
    valid.push(local.succeeds("token rotate old3"));
    valid.push(local.succeeds("token rotate line"));
    local.succeeds("token update old1 --allow read:a/k");
    local.succeeds(&declare(&["third", "second"]));
    valid.push(third);
    old_kvctl("token list");
    valid.push(old_kvctl("token rotate old2"));

    local.succeeds(&roll(&previous));
    check(&[&valid[..], std::slice::from_ref(&two)].concat(), &[&early, &first]);
    assert_eq!(status(&local, &valid[1], "a/b"), 403, "the older secret stays narrowed");
    old_kvctl("token revoke two");
    old_kvctl("token revoke old3.previous");
    let ended = valid.remove(3);

    local.succeeds(&roll(&current));
    local.succeeds(&format!("{} --dry-run", declare(&["third", "second"])));
    check(&valid, &[&early, &two, &first, &ended]);
}
