//! Scenarios that every provider must pass: a rotation under load, eleven years of operation, and an expiry.
//!
//! The application has its own copies of the CA bundle and its token, and gets new ones only when kvctl says so. Shared
//! by the test binaries `it` and `aws`.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, TryRecvError};
use std::time::Duration;

use bytes::Bytes;
use certificates::write_private;
use http::Method;
use kvctl::bench::connection::LoadTarget;
use kvctl::bench::failover::FailoverClient;
use kvnode_runtime::clock;
use serde_json::Value;
use testkit::wait;

/// Days between two looks at the health, when something may be about to expire.
const CHECK_DAYS: i64 = 13;

/// A running cluster of any provider.
pub(crate) struct ScenarioCluster<'a> {
    /// Builds a kvctl command from its arguments.
    pub(crate) kvctl: &'a dyn Fn(&str) -> Command,
    /// The working directory of those commands.
    pub(crate) home: PathBuf,
    /// The cluster's state directory.
    pub(crate) dir: PathBuf,
    pub(crate) endpoints: Vec<String>,
}

struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        drop((self.0.kill(), self.0.wait()));
    }
}

#[track_caller]
fn wait_until(what: &str, holds: impl FnMut() -> bool) {
    wait::within(Duration::from_secs(90), what, holds);
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

/// The owner of libfaketime's shared memory, which lives as long as this process, and the name of that memory. Without
/// it, each killed node would leave files that break the next process with its id.
static FAKETIME_OWNER: LazyLock<(KillOnDrop, String)> = LazyLock::new(|| {
    let mut command = Command::new("faketime");
    command.args(["-f", "+0", "sh", "-c", "echo $FAKETIME_SHARED; read line"]).stderr(Stdio::null());
    let mut owner = KillOnDrop(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("faketime runs"));
    let name = BufReader::new(owner.0.stdout.take().expect("piped")).lines().next().expect("a line").expect("text");
    (owner, name)
});

/// Returns the environment in which a process's clock follows the file `clock` in `home`.
pub(crate) fn fake_clock_environment(home: &Path) -> Vec<(&'static str, String)> {
    let directories = fs::read_dir("/usr/lib").expect("readable").flatten();
    let library = directories.map(|entry| entry.path().join("faketime/libfaketimeMT.so.1")).find(|path| path.is_file());
    set_day(home, 0);
    let files =
        [("LD_PRELOAD", library.expect("Debian's package faketime")), ("FAKETIME_TIMESTAMP_FILE", home.join("clock"))];
    let flags = ["FAKETIME_DONT_FAKE_MONOTONIC", "FAKETIME_NO_CACHE", "NO_FAKE_STAT"];
    files
        .map(|(name, path)| (name, path.display().to_string()))
        .into_iter()
        .chain([("FAKETIME_SHARED", FAKETIME_OWNER.1.clone())])
        .chain(flags.map(|name| (name, "1".to_owned())))
        .collect()
}

fn set_day(home: &Path, day: i64) {
    write_private(&home.join("clock"), format!("+{day}d\n").as_bytes()).expect("written");
}

/// Writes and reads through every node in turn, without retries, until `stop` is disconnected. Panics on any failure.
fn run_load(home: &Path, endpoints: &[String], rounds: &AtomicU64, stop: &Receiver<()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let (mut in_use, mut clients) = (None, Vec::new());
    while stop.try_recv() == Err(TryRecvError::Empty) {
        let files = [read(&home.join("app.pem")), read(&home.join("app.token"))];
        if in_use.as_ref() != Some(&files) {
            let targets = LoadTarget::all(endpoints, files[0].as_bytes(), files[1].trim()).expect("usable files");
            clients = targets.into_iter().map(|target| FailoverClient::new([target].into(), 0, 0)).collect();
            in_use = Some(files);
        }
        let value = Bytes::from(rounds.load(Ordering::SeqCst).to_string());
        for client in &mut clients {
            // With `all`, a single broken peer connection fails the request.
            let path = "/v1/kv/load?consistency=all&timeout=4s";
            let (status, body) =
                runtime.block_on(client.exchange(Method::PUT, path, value.clone())).expect("a response");
            assert!(status.is_success(), "{status}: {body:?}");
            assert_eq!(
                runtime.block_on(client.exchange(Method::GET, path, Bytes::new())).expect("a response").1,
                value
            );
        }
        rounds.fetch_add(1, Ordering::SeqCst);
        clock::pause_thread(Duration::from_millis(30));
    }
}

impl ScenarioCluster<'_> {
    /// Returns whether kvctl succeeded, its stdout and its stderr.
    fn run(&self, line: &str) -> (bool, String, String) {
        let output = (self.kvctl)(line).output().expect("kvctl runs");
        let [stdout, stderr] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).expect("text"));
        (output.status.success(), stdout, stderr)
    }

    /// Runs a command as the operator, who passes on a new token or CA file if kvctl prints one.
    #[track_caller]
    pub(crate) fn operate(&self, line: &str) {
        let (succeeded, stdout, stderr) = self.run(line);
        assert!(succeeded, "kvctl {line}: {stdout}{stderr}");
        if stdout.starts_with("kv_") {
            write_private(&self.home.join("app.token"), stdout.as_bytes()).expect("written");
        }
        if let Some(file) =
            stdout.split_whitespace().find(|word| word.ends_with("/ca.pem") && line.starts_with("certs"))
        {
            write_private(&self.home.join("app.pem"), read(Path::new(file)).as_bytes()).expect("written");
        }
    }

    fn as_application(&self, line: &str) -> String {
        format!("--endpoint {} --ca-file app.pem --token-file app.token {line}", self.endpoints.join(","))
    }

    fn set_up_application(&self, expires: &str) {
        fs::copy(self.dir.join("certs/ca.pem"), self.home.join("app.pem")).expect("copied");
        self.operate(&format!("token create app --role write --expires {expires}"));
        self.operate("certs sync");
    }

    fn json(&self, line: &str) -> Value {
        let (_, stdout, stderr) = self.run(&format!("{line} -o json"));
        serde_json::from_str(&stdout).unwrap_or_else(|error| panic!("kvctl {line}: {error}: {stderr}"))
    }
}

/// Keeps a load, a watch and a held lock running while tokens, certificates, the keyring and the CA are replaced.
pub(crate) fn rotate_everything_under_load(cluster: &ScenarioCluster<'_>) {
    cluster.set_up_application("never");
    let secrets =
        || ["certs/ca.pem", "certs/ca-key.pem", "certs/a1-key.pem", "keyring"].map(|it| read(&cluster.dir.join(it)));
    let (old_secrets, old_token) = (secrets(), read(&cluster.home.join("app.token")));
    let start = |line: &str, output: &str| {
        let output = fs::File::create(cluster.home.join(output)).expect("created");
        KillOnDrop(
            (cluster.kvctl)(&cluster.as_application(line))
                .stdout(output)
                .stderr(Stdio::inherit())
                .spawn()
                .expect("kvctl runs"),
        )
    };
    fs::write(cluster.home.join("hold"), "echo held; while [ -e hold ]; do /bin/sleep 0.3; done").expect("written");
    let (_watch, mut lock) =
        (start("kv watch --prefix step/ -o json", "events"), start("lock leader --ttl 9s -- /bin/sh hold", "held"));
    wait_until("the lock is held", || read(&cluster.home.join("held")).contains("held"));
    let steps = [
        "token rotate app",
        "token revoke app.previous",
        "token rotate --end-old",
        "certs renew",
        "certs rotate-keyring",
        "certs rotate-ca",
        "certs rotate-ca --finish",
    ];
    let (home, endpoints, rounds) = (&cluster.home, &cluster.endpoints, &AtomicU64::new(0));
    std::thread::scope(|scope| {
        let (_running, stop) = mpsc::channel();
        let load = scope.spawn(move || run_load(home, endpoints, rounds, &stop));
        for (number, step) in steps.iter().enumerate() {
            cluster.operate(step);
            let before = rounds.load(Ordering::SeqCst);
            wait_until("the load continues", || load.is_finished() || rounds.load(Ordering::SeqCst) > before + 1);
            assert!(!load.is_finished(), "a request failed during {step}");
            cluster.operate(&cluster.as_application(&format!("kv put step/{number} done")));
            wait_until(step, || read(&home.join("events")).contains(&format!("\"step/{number}\"")));
        }
    });
    // This wait outlasts the ttl, so the holder must renew the lock with the final credentials.
    let contender =
        (cluster.kvctl)(&cluster.as_application("lock leader --wait 11s -- /bin/true")).output().expect("kvctl runs");
    assert_eq!(contender.status.code(), Some(12));
    fs::remove_file(home.join("hold")).expect("removed");
    assert!(lock.0.wait().expect("it ends").success(), "the lock was lost");
    assert!(secrets().iter().zip(&old_secrets).all(|(new, old)| !new.contains(old.trim())));
    for (file, old) in [("app.pem", &old_secrets[0]), ("app.token", &old_token)] {
        fs::write(home.join("old"), old).expect("written");
        assert!(!cluster.run(&cluster.as_application("kv get load").replace(file, "old")).0, "the old {file} works");
    }
    wait_until("no condition is left", || cluster.json("cluster status")["conditions"] == Value::Array(Vec::new()));
}

/// Moves the clock through eleven years, and runs only the commands that health advises. All processes must have
/// the [`fake_clock_environment`].
pub(crate) fn follow_advice_for_eleven_years(cluster: &ScenarioCluster<'_>) {
    const TOKEN_DAYS: i64 = 3960;
    cluster.set_up_application(&format!("{TOKEN_DAYS}d"));
    let (mut day, mut followed) = (0, Vec::new());
    while day < 11 * 366 {
        // Skip the years in which nothing is near its expiry.
        let rows = cluster.json("certs show");
        let left = rows.as_array().expect("rows").iter().filter_map(|row| row["days_left"].as_i64());
        day += (left.chain([TOKEN_DAYS - day + 70]).min().expect("some") - 100).max(CHECK_DAYS);
        set_day(&cluster.home, day);
        loop {
            cluster.operate(&cluster.as_application(&format!("kv put day {day} --consistency all")));
            let status = cluster.json("cluster status");
            let mut conditions =
                status["conditions"].as_array().unwrap_or_else(|| panic!("day {day}: {status}")).iter();
            let Some(condition) = conditions.find(|condition| condition["kind"] == "other") else { break };
            let command = condition["advice"]["commands"][0].as_str().expect("a command").replace("kvctl ", "");
            cluster.operate(&command);
            followed.push(command);
            assert!(followed.len() < 10, "day {day}: the advice does not help: {followed:?}");
        }
    }
    let expected = [
        "certs renew",
        "certs rotate-ca",
        "certs rotate-ca --finish",
        "token rotate app --expires 90d",
        "token revoke app.previous",
    ];
    assert!(expected.iter().all(|command| followed.iter().any(|it| it == command)), "{followed:?}");
}

/// Lets the certificates expire, and later the CA. Commands name the cause, and their advice restores the service.
pub(crate) fn recover_from_expiry(cluster: &ScenarioCluster<'_>) {
    cluster.set_up_application("never");
    for (day, cause, advice, command) in [
        (1826, "the node certificate of c1 expired", "kvctl certs renew", "certs renew"),
        (3651, "the CA certificate expired", "kvctl certs rotate-ca", "certs rotate-ca"),
        (5480, "the node certificate of c1 expired", "kvctl certs renew", "cluster up --yes"),
    ] {
        set_day(&cluster.home, day);
        for line in ["cluster status", "doctor", "certs show", "node list", "kv get day"] {
            let (succeeded, stdout, stderr) = cluster.run(line);
            let output = format!("{stdout} {stderr}").split_whitespace().collect::<Vec<_>>().join(" ");
            assert!(!succeeded && output.contains(cause) && output.contains(advice), "day {day}, {line}: {output}");
        }
        cluster.operate(command);
        cluster.operate(&cluster.as_application(&format!("kv put day {day}")));
    }
}
