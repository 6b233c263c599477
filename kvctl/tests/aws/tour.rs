//! The tour of `docs/aws/try.md` runs as printed in the shell of `make try-aws`, for a user who has credentials.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use testkit::transcript::{self, Step};

use crate::emulator;

/// What the page says about instances. These steps run before the tour deletes the cluster.
const WITH_NODES: &str = "
$ kvctl kv put greeting hello
$ kvctl kv get greeting
hello
$ kvctl cluster status
HEALTHY...";

/// Serves the dashboard until [`BROWSER`] has seen it. `OUTSIDE` stands for the directory that both use.
const DASHBOARD: &str = "
$ kvctl dashboard >OUTSIDE/link &
$ for _ in $(seq 600); do [ -e OUTSIDE/seen ] && break; sleep 0.1; done; kill $!";

/// Opens the dashboard's link from outside the shell and its network, and prints the dashboard and the nodes.
const BROWSER: &str = r#"
until [ -s link ]; do [ -e "$PWD" ] || exit; sleep 0.1; done
link=$(cat link)
get() { curl --silent --show-error --noproxy '*' --max-time 25 --location --cookie jar --cookie-jar jar "$1"; }
get "$link" && get "${link%%/\?*}/v1/nodes"
touch seen"#;

/// Variables that would lead elsewhere, if the shell or its commands kept them.
const OWN_SETTINGS: [(&str, &str); 4] = [
    ("AWS_PROFILE", "production"),
    ("AWS_ENDPOINT_URL_EC2", "http://127.0.0.1:1"),
    ("HTTP_PROXY", "http://127.0.0.1:1"),
    ("KVCTL_CONTEXT", "production"),
];

fn tour_steps(before_deleting: &str) -> Vec<Step> {
    let blocks = testkit::manual("aws/try.md").split("```").skip(1).step_by(2);
    let mut blocks: Vec<&str> = blocks.collect();
    blocks.insert(blocks.len() - 1, before_deleting);
    blocks.into_iter().flat_map(transcript::parse).collect()
}

/// Returns the command lines of the processes whose environment names this directory.
fn processes_in(directory: &Path) -> Vec<String> {
    let read = |process: &Path, file| {
        String::from_utf8_lossy(&std::fs::read(process.join(file)).unwrap_or_default()).into_owned()
    };
    let processes = std::fs::read_dir("/proc").expect("Linux").flatten().map(|entry| entry.path());
    let ours = processes.filter(|process| read(process, "environ").contains(&directory.display().to_string()));
    ours.map(|process| read(&process, "cmdline")).collect()
}

fn programs_argument() -> String {
    format!("PROGRAMS={}", Path::new(env!("CARGO_BIN_EXE_kvctl")).parent().expect("a directory").display())
}

fn repository_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// Types the steps into the shell, and returns its greeting. Programs in `home` come first in `PATH`.
fn take_tour(home: &Path, steps: &[Step]) -> String {
    let temporary = home.join("tmp");
    std::fs::create_dir(&temporary).expect("a directory");
    let mut make = Command::new("make");
    make.arg("try-aws").arg(programs_argument());
    make.current_dir(repository_root()).env_remove("MAKEFLAGS");
    make.env("PATH", format!("{}:{}", home.display(), std::env::var("PATH").expect("PATH")));
    make.env("TMPDIR", &temporary).envs(OWN_SETTINGS);
    let mut shell = make.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("make runs");
    let exports = OWN_SETTINGS.map(|(name, value)| format!("[ -z \"${name}\" ] || exit; export {name}={value}\n"));
    let typed = exports.concat() + &transcript::script(steps, home, str::to_owned);
    shell.stdin.take().expect("piped").write_all(typed.as_bytes()).expect("typed");
    let output = shell.wait_with_output().expect("a child of this test");
    let greeting = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{greeting}");
    transcript::assert_results(steps, home);
    assert_eq!(processes_in(&temporary), [""; 0]);
    assert_eq!(std::fs::read_dir(&temporary).expect("a directory").count(), 0, "the shell left files");
    greeting
}

fn is_installed() -> bool {
    let has_cli = Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("tools/aws-cli/made-from").exists();
    if !has_cli {
        testkit::skip("the tour needs the AWS command line; install it with: sh .ci/try-aws.sh --install");
    }
    has_cli && emulator::find_python().is_some() && emulator::is_isolated()
}

#[test]
#[ignore = "deep: aws-commands"]
fn tour_runs_as_printed_with_real_nodes() {
    if !is_installed() || !["ip", "curl"].into_iter().all(testkit::requires) {
        return;
    }
    let home = tempfile::tempdir().expect("a directory");
    let mut browser = Command::new("sh");
    browser.args(["-c", BROWSER]).current_dir(home.path()).stdout(Stdio::piped());
    let browser = browser.spawn().expect("a shell");

    let steps = WITH_NODES.to_owned() + &DASHBOARD.replace("OUTSIDE", &home.path().display().to_string());
    let greeting = take_tour(home.path(), &tour_steps(&steps));
    let seen = String::from_utf8_lossy(&browser.wait_with_output().expect("a child of this test").stdout).into_owned();

    assert!(seen.contains("<html") && seen.contains(r#""a1""#), "{seen}");
    assert!(greeting.contains("a kvnode process for each instance"), "{greeting}");
}

#[test]
#[ignore = "deep: aws-commands"]
fn tour_runs_as_printed_where_user_namespaces_are_forbidden() {
    if !is_installed() {
        return;
    }
    let home = tempfile::tempdir().expect("a directory");
    testkit::executable::write(&home.path().join("unshare"), "#!/bin/sh\nexit 1\n");
    let mut steps = tour_steps("");
    steps.retain(|step| !step.command.contains("rolling-restart"));
    let greeting = take_tour(home.path(), &steps);
    assert!(greeting.contains("no nodes"), "{greeting}");
}

#[test]
#[ignore = "deep: aws-commands"]
fn leaving_the_shell_stops_running_nodes() {
    if !is_installed() {
        return;
    }
    let home = tempfile::tempdir().expect("a directory");
    take_tour(home.path(), &transcript::parse("\n$ kvctl cluster up --provider aws --yes\n$ setsid -f sleep 600"));
}

#[test]
fn shell_on_a_terminal_prints_the_next_step() {
    if !is_installed() || !testkit::requires("script") {
        return;
    }
    let mut terminal = Command::new("script");
    terminal.args(["--quiet", "--command", &format!("make try-aws '{}'", programs_argument()), "/dev/null"]);
    terminal.current_dir(repository_root()).env_remove("MAKEFLAGS").env("SHELL", "/bin/sh").env("TERM", "dumb");
    let mut terminal = terminal.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("script runs");

    // Another command, the up arrow for the first step, and later steps, which exit with 10 as nothing exists yet.
    let mut keyboard = terminal.stdin.take().expect("piped");
    keyboard.write_all(b"true\n\x1b[A\x1b[A\nkvctl verify reachability\nkvctl verify sg-rules\nexit\n").expect("typed");
    let screen =
        String::from_utf8_lossy(&terminal.wait_with_output().expect("a child of this test").stdout).into_owned();

    let prompted = screen.lines().filter_map(|line| line.split_once("recalls it):")).map(|(_, step)| step.trim());
    let expected = ["kvctl cluster plan --provider aws", "kvctl cluster up --provider aws --yes"];
    assert_eq!(prompted.collect::<Vec<_>>(), expected, "{screen}");
}
