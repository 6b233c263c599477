//! Real clusters of etcd and Consul on the loopback address. `.ci/deep.sh mirror` installs them.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

use serde_json::json;
use testkit::wait;

use super::PATIENCE;
use crate::cluster::local::free_ports;

/// The processes of one cluster. They are killed on drop.
pub(super) struct ForeignCluster {
    /// The command line of each member, and its process.
    members: Vec<(Vec<String>, Child)>,
    /// The address of each member's API.
    pub(super) addresses: Vec<String>,
    dir: PathBuf,
}

fn start(dir: &Path, words: &[String]) -> Child {
    let log = std::fs::File::options().create(true).append(true).open(dir.join("members.log")).expect("a file");
    let mut command = Command::new(&words[0]);
    command.args(&words[1..]).current_dir(dir).stdout(log.try_clone().expect("a handle")).stderr(log);
    command.spawn().unwrap_or_else(|error| panic!("{}: {error}; run: make test-deep PARTS=mirror", words[0]))
}

fn split(line: &str) -> Vec<String> {
    line.split_whitespace().map(str::to_owned).collect()
}

impl ForeignCluster {
    fn start(dir: &Path, lines: impl Iterator<Item = String>, addresses: Vec<String>) -> Self {
        let members = lines.map(|line| (split(&line), start(dir, &split(&line)))).collect();
        Self { members, addresses, dir: dir.to_owned() }
    }

    pub(super) fn etcd(dir: &Path, size: usize, scheme: &str, flags: &str) -> Self {
        let ports = Vec::from_iter((0..size).map(|_| free_ports()));
        let peers = Vec::from_iter((0..size).map(|index| format!("m{index}=http://127.0.0.1:{}", ports[index][1])));
        let addresses = Vec::from_iter(ports.iter().map(|ports| format!("{scheme}://127.0.0.1:{}", ports[0])));
        let line = |index: usize| {
            let (client, peer) = (&addresses[index], format!("http://127.0.0.1:{}", ports[index][1]));
            format!(
                "etcd --name m{index} --listen-client-urls {client} --advertise-client-urls {client} --listen-peer-urls {peer} \
                 --initial-advertise-peer-urls {peer} --initial-cluster {} {flags}",
                peers.join(",")
            )
        };
        Self::start(dir, (0..size).map(line), addresses.clone())
    }

    /// `settings` are added to each server's. With `cert_file` among them, the API uses TLS.
    pub(super) fn consul(dir: &Path, size: usize, settings: &serde_json::Value) -> Self {
        let ports = Vec::from_iter((0..size).map(|_| free_ports()));
        let scheme = if settings["cert_file"].is_string() { "https" } else { "http" };
        std::fs::write(dir.join("common.json"), settings.to_string()).expect("written");
        let line = |index: usize| {
            let [api, server, gossip] = ports[index];
            let mut own = json!({
                "server": true, "bootstrap_expect": size, "node_name": format!("m{index}"), "data_dir": format!("consul{index}"),
                "bind_addr": "127.0.0.1", "disable_update_check": true, "performance": { "raft_multiplier": 1 },
                "ports": { "http": -1, "dns": -1, "serf_wan": -1, "server": server, "serf_lan": gossip },
                "retry_join": Vec::from_iter(ports.iter().map(|ports| format!("127.0.0.1:{}", ports[2]))), "retry_interval": "1s",
            });
            own["ports"][scheme] = json!(api);
            std::fs::write(dir.join(format!("m{index}.json")), own.to_string()).expect("written");
            format!("consul agent -config-file common.json -config-file m{index}.json")
        };
        let addresses = ports.iter().map(|ports| format!("{scheme}://127.0.0.1:{}", ports[0])).collect();
        Self::start(dir, (0..size).map(line), addresses)
    }

    pub(super) fn pid(&self, member: usize) -> u32 {
        self.members[member].1.id()
    }

    pub(super) fn kill(&mut self, member: usize) {
        let child = &mut self.members[member].1;
        drop((child.kill(), child.wait()));
    }

    pub(super) fn restart(&mut self, member: usize) {
        let (words, child) = &mut self.members[member];
        *child = start(&self.dir, words);
    }
}

impl Drop for ForeignCluster {
    fn drop(&mut self) {
        (0..self.members.len()).for_each(|member| self.kill(member));
    }
}

pub(super) fn run_tool(dir: &Path, line: &str, variables: &[(&str, &str)]) -> Output {
    let mut command = Command::new("timeout");
    command.arg("5").args(split(line)).current_dir(dir).envs(variables.iter().copied()).stdin(Stdio::null());
    command.output().expect("it runs")
}

/// Repeats a command of `etcdctl` or `consul` until it succeeds, and returns its output.
pub(super) fn succeed(dir: &Path, line: &str, variables: &[(&str, &str)]) -> String {
    wait::until(PATIENCE, || match run_tool(dir, line, variables) {
        output if output.status.success() => Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned()),
        output => Err(format!("{line}: {output:?}")),
    })
}
