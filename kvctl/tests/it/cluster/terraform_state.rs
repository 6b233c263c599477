//! The state backend with the real `terraform`, and with `tofu` too if it is installed.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use super::local::{Local, eventually};

/// Each run adds a resource, and holds the lock until the file `go` exists.
const MAIN: &str = r#"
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

fn find(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).map(|directory| directory.join(program)).find(|path| path.is_file())
}

/// A working directory whose backend is one node.
struct Workspace<'a> {
    local: &'a Local,
    program: &'a Path,
    node: usize,
}

impl Workspace<'_> {
    fn command(&self, line: &str) -> Command {
        let ((endpoints, ca_pem, token), directory) =
            (self.local.credentials(), self.local.path(&format!("w{}", self.node)));
        std::fs::create_dir_all(&directory).expect("created");
        std::fs::write(directory.join("main.tf"), MAIN).expect("written");
        let address = format!("{}/v1/terraform/shop/prod", endpoints[self.node]);
        let mut command = Command::new(self.program);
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
        finish(self.command(line).spawn().expect("it starts"), succeeds)
    }
}

#[track_caller]
fn finish(child: Child, succeeds: bool) -> String {
    let output = child.wait_with_output().expect("it ends");
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.success(), succeeds, "{said}");
    said
}

#[test]
fn two_applies_take_turns_while_a_node_is_killed() {
    for name in ["terraform", "tofu"] {
        match find(name) {
            Some(program) => check(&program),
            None if name == "tofu" => testkit::skip_optional("the state backend with OpenTofu, which is optional"),
            None => {
                testkit::skip("the state backend with Terraform: terraform is missing");
            }
        }
    }
}

fn check(program: &Path) {
    let local = Local::started();
    let [one, two] = [0, 1].map(|node| Workspace { local: &local, program, node });
    one.run("init", true);
    two.run("init", true);
    let first = one.apply("first", "-lock=true");
    eventually("the first run holds the lock", || local.path("first.began").exists());
    let second = two.apply("second", "-lock-timeout=60s");
    assert!(finish(two.apply("hasty", "-lock=true"), false).contains("already locked"));
    local.kill([&local.pids()["c1"]]);
    assert!(!local.path("second.began").exists());
    std::fs::write(local.path("go"), "").expect("written");
    finish(first, true);
    // It destroys the first run's resource, so it has read that run's state.
    assert!(finish(second, true).contains("1 added, 0 changed, 1 destroyed"));

    std::fs::remove_file(local.path("go")).expect("removed");
    let evicted = one.apply("evicted", "-lock=true");
    eventually("the third run holds the lock", || local.path("evicted.began").exists());
    let refusal = finish(two.apply("hasty", "-lock=true"), false);
    let id = refusal.split_once("ID=").and_then(|(_, rest)| rest.get(..36)).expect("the holder's id");
    two.run(&format!("force-unlock -force {id}"), true);
    std::fs::write(local.path("go"), "").expect("written");
    assert!(finish(evicted, false).contains("409"));
    assert!(!two.run("state pull", true).contains("evicted"));
    assert!(local.succeeds("logs --audit").contains("force-unlock"));
}
