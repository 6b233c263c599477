//! Hosts that ssh cannot reach, and the logins that kvctl takes from the ssh configuration.

use std::fs;

use serde_json::json;

use super::{FakeHosts, SSH};

const UP: &str = "cluster up -f cluster.yaml --timeout 5m";
/// The end of the message of Debian's ssh.
const CHANGED_KEY: &str = r#"Add correct host key in /my state/known_hosts to get rid of this message.
Offending ED25519 key in /my state/known_hosts:3
  remove with:
  ssh-keygen -f "/my state/known_hosts" -R "[gate]:2222"
Host key for [gate]:2222 has changed and you have requested strict checking.
Host key verification failed.
kex_exchange_identification: Connection closed by remote host
Connection closed by UNKNOWN port 65535
"#;

fn cut_off(hosts: &FakeHosts, address: &str, message: &str) {
    fs::write(hosts.bin_dir().join("nodes").join(address).join("unreachable"), message).expect("written");
}

#[test]
fn dead_host_does_not_keep_the_others_down() {
    let Some(hosts) = FakeHosts::new() else { return };
    hosts.exits(0, UP);
    hosts.exits(0, "kv put hello world");
    hosts.exits(0, "cluster down");
    cut_off(&hosts, "127.0.3.1", "No route to host");

    let plan = hosts.json(1, "cluster plan");
    let actions: Vec<_> = plan["hosts"].as_array().expect("hosts").iter().map(|host| &host["action"]).collect();
    assert_eq!(actions, ["start", "start", "skip"]);
    let up = hosts.exits(1, "cluster up");
    assert!(up.contains("No route to host") && up.contains("2 nodes running, and the cluster serves"), "{up}");
    assert_eq!(hosts.run("kv get hello").stdout.trim(), "world");

    assert!(hosts.exits(1, "cluster down").contains("the other nodes are stopped"));
    assert!(hosts.exits(1, "cluster down --delete-data --dry-run").contains("every host except c1"));
    let state = hosts.home.path().join("state/.hosts/prod");
    assert!(hosts.exits(1, "cluster down --delete-data --yes").contains("--skip-unreachable"));
    assert!(state.exists() && !hosts.bin_dir().join("nodes/127.0.1.1").exists());
    let down = hosts.exits(0, "cluster down --delete-data --yes --skip-unreachable");
    assert!(down.contains("skipping c1") && down.contains("data stays in /var/lib/kvnode/data on c1"), "{down}");
    assert!(!state.exists() && hosts.bin_dir().join("nodes/127.0.3.1/data").exists());
}

#[test]
fn host_that_goes_silent_is_named() {
    let Some(hosts) = FakeHosts::new() else { return };
    hosts.exits(0, UP);
    for command in ["program.next", "action=check", "an Ansible module"] {
        fs::write(hosts.bin_dir().join("nodes/127.0.2.1/hangs"), command).expect("written");
        let up = hosts.run("cluster up --timeout 2m");
        assert!(up.exit != 0 && up.stderr.contains("server 127.0.2.1 not responding"), "{command}: {up}");
    }
}

#[test]
fn changed_host_key_names_its_file_and_ignored_settings_are_named() {
    let Some(hosts) = FakeHosts::new() else { return };
    hosts.exits(0, UP);
    fs::write(hosts.home.path().join("node.toml"), "data-dir = \"/srv/kv\"\ncache-size = \"64MiB\"\n")
        .expect("written");
    let roll = hosts.run("rolling-restart --config node.toml --dry-run");
    assert!(roll.stderr.contains("cannot change data-dir, which") && roll.stderr.contains("set data_dir"), "{roll}");

    cut_off(&hosts, "127.0.2.1", CHANGED_KEY);
    let plan = hosts.exits(15, "cluster plan");
    assert!(plan.contains("remove its old key: ssh-keygen -f '/my state/known_hosts' -R '[gate]:2222'"), "{plan}");
}

#[test]
fn ssh_configuration_applies_unless_the_file_or_the_cluster_sets_a_login() {
    let Some(hosts) = FakeHosts::new() else { return };
    let login = |line: &str| {
        let host = hosts.json(0, line);
        json!([host["ansible_user"], host["ansible_port"]])
    };
    let spec = hosts.home.path().join("cluster.yaml");
    let without_login = fs::read_to_string(&spec).expect("read");
    fs::write(&spec, format!("{without_login}ssh: {{user: root}}\n")).expect("written");
    hosts.exits(0, UP);

    let configured = SSH.replace("user root", "user deploy").replace("port 22", "port 2222");
    testkit::executable::write(&hosts.bin_dir().join("ssh"), configured);
    assert_eq!(login("inventory --host a1"), json!(["root", 2222]));
    fs::write(&spec, without_login).expect("written");
    hosts.exits(0, UP);
    assert_eq!(login("inventory --host a1"), json!(["root", 2222]));
}
