//! Runs the fault scenarios of all client libraries against the Rust client.
//!
//! The table is `kvnode/client/python/tests/test_scenarios.py`. It starts this test program again as its agent, which
//! has the commands of `agent.py` beside it.

use std::error::Error;
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use futures_util::future::try_join_all;
use kvclient::{Client, Options, PutOptions};
use kvnode_runtime::clock;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};

type Failure = Box<dyn Error + Send + Sync>;

#[tokio::test]
#[ignore = "deep: commands"]
async fn rust_client_passes_the_fault_scenarios() {
    match std::env::var_os("KVSTORE_AGENT") {
        Some(_) => Box::pin(serve_commands()).await,
        None => run_table("not replaced"),
    }
}

#[test]
#[ignore = "deep: locks"]
fn rust_client_follows_replaced_nodes() {
    run_table("replaced");
}

fn run_table(selection: &str) {
    let (root, kvctl) = (Path::new(env!("CARGO_MANIFEST_DIR")).join(".."), Path::new(env!("CARGO_BIN_EXE_kvctl")));
    let mut prepare = Command::new("sh");
    let prepared = prepare.arg(root.join(".ci/python.sh")).arg("--interpreter").stderr(Stdio::inherit()).output();
    let prepared = prepared.expect("sh runs");
    assert!(prepared.status.success());
    let python = String::from_utf8_lossy(&prepared.stdout);
    // The script has reported why the test is left out.
    if python.is_empty() {
        return;
    }
    let agent = serde_json::json!([std::env::current_exe().expect("a path"), "rust_client_passes", "--nocapture"]);
    let status = Command::new(python.trim())
        .args(["-B", "-m", "pytest", "--quiet", "--tb=short", "tests/test_scenarios.py", "-k", selection])
        .current_dir(root.join("kvnode/client/python"))
        .envs([("KVSTORE_AGENT", agent.to_string().as_str()), ("KVSTORE_DEEP", "1")])
        .envs([("KVCTL", kvctl), ("KVNODE", &kvctl.with_file_name("kvnode"))])
        .status();
    assert!(status.expect("pytest runs").success());
}

async fn serve_commands() {
    let (client, watched) = (Client::from_env().expect("a client"), watch::Sender::new(String::new()));
    let mut agent = Agent { client, tasks: JoinSet::new(), holder: None, watched };
    let mut lines = BufReader::new(tokio::fs::File::open("/dev/stdin").await.expect("an input")).lines();
    while let Some(line) = lines.next_line().await.expect("text") {
        let [seconds, command, key, number] = line.split(' ').collect::<Vec<_>>()[..] else { panic!("{line}") };
        let deadline = clock::monotonic_now() + Duration::from_secs_f64(seconds.parse().expect("seconds"));
        let work = Box::pin(agent.execute(command, key.into(), number.parse().expect("a number")));
        let reply = match clock::until(deadline, work).await {
            Some(result) => result.unwrap_or_else(|error| format!("error: {}", error.source().unwrap_or(&*error))),
            None => "cancelled".to_owned(),
        };
        writeln!(std::io::stdout(), "\n= {reply}").expect("written");
    }
}

struct Agent {
    client: Client,
    tasks: JoinSet<Result<(), Failure>>,
    holder: Option<AbortHandle>,
    watched: watch::Sender<String>,
}

impl Agent {
    async fn execute(&mut self, command: &str, key: Vec<u8>, number: u32) -> Result<String, Failure> {
        let (client, options) = (self.client.clone(), Options::default());
        match command {
            "get" => return Ok(text(client.get(&key, options).await?.as_ref().map(|found| &found.value))),
            "put" => drop(client.put(&key, number.to_string().into(), &PutOptions::default()).await?),
            "increment" => return Ok(client.increment(&key, number.into(), None, options).await?.to_string()),
            "gather" => drop(try_join_all((0..number).map(|_| client.get(&key, options))).await?),
            "reconnect" => self.client = Client::from_env()?,
            "flood" => (0..number).for_each(|_| drop(self.tasks.spawn(read_for_ever(client.clone(), key.clone())))),
            "hold" => {
                let mut lock = client.lock(&key, b"agent", Duration::from_secs(number.into())).await?;
                self.holder = Some(self.tasks.spawn(async move { Err(lock.keep().await.into()) }));
            }
            "check" if self.holder.as_ref().is_some_and(|holder| !holder.is_finished()) => {}
            "check" => return Err(kvclient::Lost.into()),
            "turn" => take_turn(client, key, number).await?,
            "enqueue" => drop(self.tasks.spawn(take_turn(client, key, number))),
            "watch" => {
                for _ in 0..number {
                    let (mut mirror, watched, key) = (client.mirror(&key).await?, self.watched.clone(), key.clone());
                    self.tasks.spawn(async move {
                        loop {
                            watched.send_replace(text(mirror.values().get(&key)));
                            mirror.changed().await?;
                        }
                    });
                }
            }
            "watched" => return Ok(self.watched.borrow().clone()),
            _ => panic!("unknown command {command}"),
        }
        Ok("ok".to_owned())
    }
}

fn text(value: Option<&bytes::Bytes>) -> String {
    value.map_or("absent".into(), |value| String::from_utf8_lossy(value).into_owned())
}

async fn read_for_ever(client: Client, key: Vec<u8>) -> Result<(), Failure> {
    loop {
        drop(client.get(&key, Options::default()).await);
    }
}

async fn take_turn(client: Client, key: Vec<u8>, number: u32) -> Result<(), Failure> {
    let lock = client.lock(&key, b"agent", Duration::from_secs(600)).await?.release_on_drop();
    let (log, entry) = ([key.as_slice(), b"-log"].concat(), format!("{number} "));
    client.update(&log, |old| Some([old.unwrap_or_default(), entry.as_bytes()].concat())).await?;
    lock.release().await?;
    Ok(())
}
