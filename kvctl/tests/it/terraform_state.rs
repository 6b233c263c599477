//! The state backend with the real `terraform`, and with `tofu` too if it is installed, and `kvctl tfstate`.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rand::{RngExt, SeedableRng};
use sha2::{Digest, Sha256};
use testkit::wait::eventually;

use crate::cluster::local::LocalTestCluster;

/// Each run adds a resource, and holds the lock until the file `go` exists.
const MAIN_TF: &str = r#"
terraform {
  backend "http" {}
}
variable "run" {}
resource "terraform_data" "step" {
  for_each = toset([var.run])
  provisioner "local-exec" {
    command = "touch ../${var.run}.began; for i in $(seq 600); do test -e ../go && exit; sleep 0.1; done"
  }
}
"#;

fn find_binary(binary: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).map(|directory| directory.join(binary)).find(|path| path.is_file())
}

/// A Terraform working directory whose state backend is one node.
struct Workspace<'a> {
    local: &'a LocalTestCluster,
    binary: &'a Path,
    node: usize,
}

impl Workspace<'_> {
    fn command(&self, line: &str) -> Command {
        let ((endpoints, ca_pem, token), directory) =
            (self.local.credentials(), self.local.path(&format!("w{}", self.node)));
        std::fs::create_dir_all(&directory).expect("created");
        std::fs::write(directory.join("main.tf"), MAIN_TF).expect("written");
        let address = format!("{}/v1/terraform/shop/prod", endpoints[self.node]);
        let mut command = Command::new(self.binary);
        command.env_clear().env("PATH", "/usr/bin:/bin").env("HOME", &directory).env("CHECKPOINT_DISABLE", "1");
        command
            .envs(["TF_HTTP_ADDRESS", "TF_HTTP_LOCK_ADDRESS", "TF_HTTP_UNLOCK_ADDRESS"].map(|name| (name, &address)));
        command.env("TF_HTTP_USERNAME", "terraform").env("TF_HTTP_PASSWORD", token);
        command.env("TF_HTTP_CLIENT_CA_CERTIFICATE_PEM", String::from_utf8(ca_pem).expect("text"));
        command.current_dir(directory).args(line.split(' ')).stdin(Stdio::null());
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    fn apply(&self, run: &str, options: &str) -> Child {
        self.command(&format!("apply -no-color -auto-approve -var run={run} {options}")).spawn().expect("it starts")
    }

    fn run(&self, line: &str, succeeds: bool) -> String {
        wait_for_output(self.command(line).spawn().expect("it starts"), succeeds)
    }
}

#[track_caller]
fn wait_for_output(child: Child, succeeds: bool) -> String {
    let output = child.wait_with_output().expect("it ends");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.success(), succeeds, "{text}");
    text
}

#[test]
fn state_lock_serializes_applies_while_a_node_is_killed() {
    with_each_binary(check_state_locking);
}

#[test]
fn settings_of_other_servers_work_or_fail_before_anything_is_created() {
    with_each_binary(check_settings_of_other_servers);
}

fn with_each_binary(check: fn(&Path)) {
    for name in ["terraform", "tofu"] {
        match find_binary(name) {
            Some(binary) => check(&binary),
            None if name == "tofu" => testkit::skip_optional("the state backend with OpenTofu, which is optional"),
            None => {
                testkit::skip("the state backend with Terraform: terraform is missing");
            }
        }
    }
}

fn check_settings_of_other_servers(binary: &Path) {
    let local = LocalTestCluster::started();
    let workspace = Workspace { local: &local, binary, node: 0 };
    workspace.run("init", true);
    std::fs::write(local.path("go"), "").expect("written");
    let apply_with = |name, value: &str, succeeds| {
        let mut apply = workspace.command("apply -no-color -auto-approve -var run=first");
        wait_for_output(apply.env(name, value).spawn().expect("it starts"), succeeds)
    };

    let lock_address = format!("{}/v1/terraform/shop/prod/lock", local.credentials().0[0]);
    for (name, value) in [("TF_HTTP_LOCK_ADDRESS", &*lock_address), ("TF_HTTP_LOCK_METHOD", "POST")] {
        let refusal = apply_with(name, value, false);
        assert!(refusal.contains("acquiring the state lock") && refusal.contains("400"), "{refusal}");
        assert!(!local.path("first.began").exists(), "{name}");
    }
    apply_with("TF_HTTP_UPDATE_METHOD", "PUT", true);
    assert_eq!(workspace.run("state list", true).lines().count(), 1);
}

fn check_state_locking(binary: &Path) {
    let local = LocalTestCluster::started();
    let [one, two] = [0, 1].map(|node| Workspace { local: &local, binary, node });
    one.run("init", true);
    two.run("init", true);
    let first = one.apply("first", "-lock=true");
    eventually("the first run holds the lock", || local.path("first.began").exists());
    let second = two.apply("second", "-lock-timeout=60s");
    assert!(wait_for_output(two.apply("hasty", "-lock=true"), false).contains("already locked"));
    local.kill([&local.pids()["c1"]]);
    assert!(!local.path("second.began").exists());
    std::fs::write(local.path("go"), "").expect("written");
    wait_for_output(first, true);
    // It destroys the first run's resource, so it has read that run's state.
    assert!(wait_for_output(second, true).contains("1 added, 0 changed, 1 destroyed"));

    std::fs::remove_file(local.path("go")).expect("removed");
    let evicted = one.apply("evicted", "-lock=true");
    eventually("the third run holds the lock", || local.path("evicted.began").exists());
    let refusal = wait_for_output(two.apply("hasty", "-lock=true"), false);
    let id = refusal.split_once("ID=").and_then(|(_, rest)| rest.get(..36)).expect("the holder's id");
    let lock = &local.json(0, "tfstate list")[0]["lock"];
    assert!(lock["id"] == id && lock["operation"] == "OperationTypeApply", "{lock}");
    two.run(&format!("force-unlock -force {id}"), true);
    std::fs::write(local.path("go"), "").expect("written");
    assert!(wait_for_output(evicted, false).contains("409"));
    assert!(!two.run("state pull", true).contains("evicted"));
    assert!(local.succeeds("logs --audit").contains("force-unlock"));
    recover_deleted_state(&local, &two);
}

/// Follows the manual to bring back the state of the first run.
fn recover_deleted_state(local: &LocalTestCluster, workspace: &Workspace<'_>) {
    request(local, &local.credentials().2, "DELETE shop/prod", b"");
    let hash = hex::encode(Sha256::digest("terraform/shop/prod"));
    eventually("the delete is audited", || {
        let is_delete = |line: &str| ["delete-state", "outcome=ok", &hash].iter().all(|part| line.contains(part));
        local.succeeds("logs --audit").lines().any(is_delete)
    });
    let versions = local.json(0, "tfstate versions shop/prod");
    let show =
        |row: &serde_json::Value| local.succeeds(&format!("tfstate show shop/prod --version {}", row["version"]));
    let first = versions.as_array().expect("a list").iter().rev().map(show).find(|state| state.contains("\"first\""));
    std::fs::write(local.path("old.tfstate"), first.expect("the first run's state")).expect("written");
    workspace.run("state push -force ../old.tfstate", true);
    assert_eq!(workspace.run("state list", true), "terraform_data.step[\"first\"]\n");
}

#[test]
fn restore_brings_back_a_deleted_state_and_moves_no_lock() {
    if !testkit::requires("curl") {
        return;
    }
    let local = LocalTestCluster::started();
    let token = local.credentials().2;
    let send = |line: &str, body: &str| request(&local, &token, line, body.as_bytes());
    let lock_and_state = || {
        let lock = local.json(0, "tfstate list")[0]["lock"]["id"].as_str().map(str::to_owned);
        (lock, local.run("tfstate show shop").stdout.contains("saved"))
    };
    send("LOCK shop", r#"{"ID":"former"}"#);
    send("POST shop?ID=former", r#"{"serial":1,"lineage":"saved"}"#);
    local.succeeds("-q backup saved/");
    local.succeeds("kv delete --prefix terraform/ --yes");

    // A plan on the deleted state leaves a key without a state, and the next backup has that.
    send("LOCK shop", r#"{"ID":"plan"}"#);
    assert!(local.exits(14, "restore saved/").contains("terraform/shop"));
    assert_eq!(lock_and_state(), (Some("plan".to_owned()), false));
    send("UNLOCK shop", r#"{"ID":"plan"}"#);
    local.succeeds("-q backup saved/");

    let refusal = local.exits(13, "restore saved/ --prefix terraform/");
    let older = refusal.lines().find_map(|line| line.split_once("such as ")?.1.split(' ').next()).expect("a backup");
    local.succeeds(&format!("restore {older} --prefix terraform/"));
    assert_eq!(lock_and_state(), (None, true));
    assert!(local.exits(13, "restore saved/ --prefix other/").contains("no earlier backup"));

    send("LOCK shop", r#"{"ID":"apply"}"#);
    local.succeeds(&format!("restore {older}"));
    for undo in ["", " --undo-file undo.jsonl"] {
        local.exits(14, &format!("restore {older} --overwrite --yes{undo}"));
        assert_eq!(lock_and_state(), (Some("apply".to_owned()), true));
    }
}

/// Sends `METHOD NAME` to the backend of the first node, which must accept it.
#[track_caller]
pub(crate) fn request(local: &LocalTestCluster, token: &str, line: &str, body: &[u8]) {
    let (method, name) = line.split_once(' ').expect("a method and a name");
    std::fs::write(local.path("body"), body).expect("written");
    let mut curl = Command::new("curl");
    curl.args([
        "-sS",
        "--fail-with-body",
        "--max-time",
        "60",
        "--noproxy",
        "*",
        "-X",
        method,
        "--data-binary",
        "@body",
    ]);
    curl.args(["-u", &format!("terraform:{token}"), "--cacert"]).arg(local.dir().join("certs/ca.pem"));
    curl.arg(format!("{}/v1/terraform/{name}", local.credentials().0[0])).current_dir(local.path(""));
    wait_for_output(curl.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("curl starts"), true);
}

fn lock_and_write(local: &LocalTestCluster, token: &str, name: &str, states: &[&[u8]]) {
    let info = br#"{"ID":"7","Who":"al\u001bice","Created":"2026-03-02T09:14:07.12Z"}"#;
    request(local, token, &format!("LOCK {name}"), info);
    states.iter().for_each(|state| request(local, token, &format!("POST {name}?ID=7"), state));
}

#[test]
fn tfstate_shows_states_locks_and_versions_within_the_token_prefix() {
    if !testkit::requires("curl") {
        return;
    }
    let local = LocalTestCluster::started();
    let (admin, token) =
        (local.credentials().2, local.succeeds("-q token create ci --role write --prefix terraform/shop/"));
    let [one, two] = [r#"{"serial": 11}"#, r#"{"serial": 12}"#];
    lock_and_write(&local, token.trim(), "shop/prod", &[one.as_bytes(), two.as_bytes()]);
    lock_and_write(&local, &admin, "shop", &[one.as_bytes()]);
    request(&local, &admin, "UNLOCK shop", b"");
    request(&local, &admin, "DELETE shop", b"");
    local.succeeds("-q kv put terraform/notes text");
    insta::assert_snapshot!(local.succeeds("tfstate list"), @r"
    state           serial  size  of limit  history  locked by  since                 lock id
    shop (deleted)  -       -     -         1        -          -                     -
    shop/prod       12      14 B  0%        1        al�ice     2026-03-02T09:14:07Z  7
    ");
    assert!(local.exits(1, "tfstate show shop").contains("was deleted"));
    assert_eq!(local.succeeds("kv count terraform/").trim(), "2");
    for (command, versions) in
        [("kv list terraform/", 0), ("kv export", 2), ("kv export terraform/shop#", 1), ("backup -", 2)]
    {
        assert_eq!(local.succeeds(command).matches("version-00").count(), versions, "{command}");
    }
    std::fs::write(local.path("moved.jsonl"), local.succeeds("kv export terraform/")).expect("written");
    local.succeeds("kv delete --prefix terraform/ --yes");
    local.succeeds("kv import moved.jsonl");
    assert_eq!(local.succeeds("tfstate show shop --version 1"), one);
    assert!(local.exits(1, "tfstate show shop/prod --version 3").contains("has no version 3"));
    assert!(local.exits(1, "tfstate versions notes").contains("no Terraform state notes"));

    certificates::write_private(&local.path("ci.token"), token.as_bytes()).expect("written");
    let scoped = format!("--context {} tfstate", local.context_to("b1", Some(&local.path("ci.token"))));
    assert_eq!(local.json(0, &format!("{scoped} list")), local.json(0, "tfstate list shop/"));
    for denied in ["versions shop", "show shop --version 1", "list bank"] {
        assert!(local.exits(15, &format!("{scoped} {denied}")).contains("only for keys"));
    }
    for (option, state) in [("", two), (" --version 2", two), (" --version 1", one)] {
        assert_eq!(local.succeeds(&format!("{scoped} show shop/prod{option}")), state);
    }
    let versions = local.json(0, &format!("{scoped} versions shop/prod"));
    assert!(versions[0]["version"] == 2 && versions[0]["current"] == true && versions[1]["serial"] == 11, "{versions}");
    assert!(versions[1]["written_by"] == "al\u{1b}ice" && versions[1]["written_at"].is_string(), "{versions}");
    // Simulate a write that archived the current version and then failed.
    let file = local.path("value").display().to_string();
    local.succeeds(&format!("kv get terraform/shop/prod --file {file}"));
    local.succeeds(&format!("kv put terraform/shop/prod#version-0000000002 --file {file}"));
    assert_eq!(local.json(0, "tfstate versions shop/prod"), versions);
    local.succeeds("kv delete --prefix terraform/shop --yes");
    assert_eq!(local.json(0, "tfstate list"), serde_json::json!([]), "the history is deleted too");
}

#[test]
fn doctor_warns_when_a_state_nears_either_size_limit() {
    if !testkit::requires("curl") {
        return;
    }
    let local = LocalTestCluster::started();
    let check = || {
        let checks: Vec<serde_json::Value> = serde_json::from_str(&local.run("doctor -o json").stdout).expect("JSON");
        checks.into_iter().find(|check| check["check"] == "local: tfstate").unwrap_or_default()
    };
    assert!(check().is_null());
    let (admin, mut random) = (local.credentials().2, rand::rngs::StdRng::seed_from_u64(1));
    let noise: Vec<u8> = (0..900_000).map(|_| random.random()).collect();
    lock_and_write(&local, &admin, "dense", &[&noise[..800_000]]);
    assert_eq!(check()["grade"], "ok");
    lock_and_write(&local, &admin, "dense", &[&noise]);
    lock_and_write(&local, &admin, "long", &[&vec![b' '; 13 << 20]]);
    let warning = check();
    assert_eq!(warning["grade"], "warning");
    assert_eq!(warning["found"], "Terraform states near the size limit: dense (86%), long (81%)");
}
