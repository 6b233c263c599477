//! kvctl uses what the user gave it, or says that it does not: values, files, tokens and guessed arguments.

use std::fs;

use testkit::wait::eventually;

use super::health::on_a_terminal;
use super::local::LocalTestCluster;

#[test]
fn mistyped_option_is_never_stored() {
    let local = LocalTestCluster::started();
    assert!(local.exits(2, "kv put key --from-file=x.json").contains("--"));
    local.exits(1, "kv get key");

    for arguments in ["-f", "-5", "-----BEGIN", "-- --verbose"] {
        assert_eq!(local.exits(0, &format!("-q kv put key {arguments}")), "", "{arguments}");
        assert_eq!(local.succeeds("kv get key"), arguments.trim_start_matches("-- "));
    }
    assert_eq!(on_a_terminal(&local.command("kv put key -Xmx2g"), "\n"), Some(0));
    assert_eq!(local.succeeds("kv get key"), "-Xmx2g");
}

#[test]
fn guessed_arguments_work_or_name_the_right_form() {
    let local = LocalTestCluster::started();
    local.succeeds("-q kv put shop/a 1");
    local.succeeds("-q kv put web/a 1");
    for prefix in ["--prefix shop/", "--prefix=shop/", "shop/ --prefix"] {
        assert_eq!(local.succeeds(&format!("kv list {prefix}")), "shop/a\n");
        assert_eq!(local.succeeds(&format!("kv count {prefix}")), "1\n");
        assert_eq!(local.succeeds(&format!("kv export {prefix}")).lines().count(), 1);
    }
    local.exits(2, "kv list web/ --prefix shop/");
    assert!(local.exits(2, "logs a1").ends_with("to see its log: kvctl logs --node a1\n"));
}

#[test]
fn an_unused_file_or_setting_is_reported() {
    let local = LocalTestCluster::new();
    local.succeeds(&local.first_up().replace("cluster up", "cluster init"));
    assert!(!local.exits(0, "cluster up -f cluster.yaml").contains("warning"));
    let original = fs::read_to_string(local.path("cluster.yaml")).expect("written by init");
    let check = |text: &str, line: &str, warning: Option<&str>| {
        fs::write(local.path("cluster.yaml"), text).expect("written");
        let output = local.exits(0, line);
        assert!(warning.map_or(!output.contains("warning"), |warning| output.contains(warning)), "{line}: {output}");
    };
    for line in ["cluster up", "cluster plan"] {
        check(&original, line, None);
        check(
            &original.replace("nodes: 1", "nodes: 2"),
            line,
            Some("./cluster.yaml differs from the settings of local"),
        );
        check("replica: 3", line, Some("./cluster.yaml has settings that cannot be applied"));
        check("cluster: stage", line, Some("./cluster.yaml describes cluster stage"));
        check("cluster: stage", &format!("{line} local"), None);
        let with_file = format!("{line} -f cluster.yaml");
        check(
            &format!("{original}nodes_per_zone: 2\n"),
            &with_file,
            Some("`nodes_per_zone` in cluster.yaml has no effect"),
        );
        check(&format!("{original}nodes_per_zone: 1\n"), &with_file, None);
    }
}

#[test]
fn status_checks_the_given_token_and_a_lost_admin_token_is_replaced() {
    let local = LocalTestCluster::started();
    for name in ["valid", "revoked"] {
        let created = local.json(0, &format!("token create {name}"));
        fs::write(local.path(name), created["token"].as_str().expect("a token")).expect("written");
    }
    local.succeeds("token revoke revoked");
    assert!(!local.exits(0, "cluster status --token-file valid").contains("warning"));
    for line in ["cluster status --token-file revoked", "cluster status local --token-file missing"] {
        local.exits(15, line);
    }
    local.exits(15, "token list --token-file revoked");
    assert!(local.exits(0, "certs show --token-file revoked").contains("state directory, not --token-file"));

    fs::remove_file(local.dir().join("admin.token")).expect("removed");
    local.exits(0, "cluster status --token-file valid");
    for line in ["kv get key", "cluster status", "cluster up", "rolling-restart", "doctor"] {
        let run = local.run(line);
        assert!(run.exit != 0 && run.to_string().contains("kvctl token rotate --end-old"), "{line}: {run}");
    }
    local.follow_hint(&local.run("cluster up").stderr, "error: ");
    eventually("the new token works", || local.run("cluster status").exit == 0);
    assert!(!local.succeeds("token list").contains("previous"));
}
