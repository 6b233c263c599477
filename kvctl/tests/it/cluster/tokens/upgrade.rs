//! Tokens of every kind through an upgrade from the last release, a rollback and a second upgrade.

use std::path::{Path, PathBuf};

use super::super::rolling::run_released;
use super::{LocalTestCluster, status};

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
    local.succeeds("token update old1 --rate 500");
    check(&valid, &[&early]);

    local.succeeds(&roll(&current));
    valid.push(local.succeeds("token rotate old3"));
    local.succeeds(&roll(&previous));
    check(&[&valid[..], std::slice::from_ref(&two)].concat(), &[&early]);

    old_kvctl("token revoke two");
    local.succeeds(&roll(&current));
    check(&valid, &[&early, &two]);
}
