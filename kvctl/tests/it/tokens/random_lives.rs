//! Two operators change tokens on real nodes, by commands and through a file, between crashes, pauses, old state directories and restores.
//!
//! After each step, every node that runs must accept exactly the tokens that were reported as valid. `KVSTORE_SEED` repeats the
//! steps.

use std::collections::BTreeMap;
use std::fs;

use kvnode_api::tokens::TokenHash;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;
use testkit::wait::eventually;

use super::{LocalTestCluster, RemoteOperator, add_line, delete_stores, read_statuses};

const NODES: [&str; 3] = ["a1", "b1", "c1"];

struct LiveToken {
    /// The newest first.
    secrets: Vec<String>,
    prefix: String,
    is_declared: bool,
}

struct Life {
    local: LocalTestCluster,
    alice: RemoteOperator,
    random: StdRng,
    /// The oracle: the valid tokens, by name.
    live: BTreeMap<String, LiveToken>,
    dead: Vec<String>,
    old_files: Vec<Vec<u8>>,
    /// The node that is down, with its pid if it is only paused.
    down: Option<(usize, Option<Pid>)>,
}

impl Life {
    fn send(&mut self, line: &str) -> String {
        if self.random.random_bool(0.6) { self.alice.exits(0, line).0 } else { self.local.succeeds(line) }
    }

    fn change_a_token(&mut self, step: usize) {
        let prefix = format!("p{step}/");
        let name = self.live.keys().nth(self.random.random_range(0..self.live.len() + 2)).cloned();
        match name.and_then(|name| self.live.remove_entry(&name)) {
            Some((name, token)) if self.random.random_ratio(1, 6) => {
                self.send(&format!("token revoke {name}"));
                self.dead.extend(token.secrets);
            }
            Some((name, token)) if token.is_declared => self.change_an_entry(name, token, prefix),
            Some((name, token)) => self.change_by_command(name, token, prefix),
            None => {
                let secrets = vec![self.send(&format!("token create t{step} --prefix {prefix}"))];
                self.live.insert(format!("t{step}"), LiveToken { secrets, prefix, is_declared: false });
            }
        }
    }

    fn change_by_command(&mut self, name: String, mut token: LiveToken, prefix: String) {
        if self.random.random() {
            self.send(&format!("token update {name} --allow read:{prefix}"));
            token.prefix = prefix;
        } else if token.secrets.len() == 1 {
            token.secrets.insert(0, self.send(&format!("token rotate {name}")));
        } else {
            self.send(&format!("token revoke {name}.previous"));
            self.dead.extend(token.secrets.pop());
        }
        self.live.insert(name, token);
    }

    /// Changes the grants of an entry, rotates it, ends its rotation or replaces its secrets.
    fn change_an_entry(&mut self, name: String, mut token: LiveToken, prefix: String) {
        self.alice.exits(13, &format!("token rotate {name}"));
        let new = format!("secret-of-{prefix}");
        match self.random.random_range(0..4) {
            0 => token.prefix = prefix,
            1 => self.dead.extend(std::mem::replace(&mut token.secrets, vec![new])),
            _ if token.secrets.len() == 2 => self.dead.extend(token.secrets.pop()),
            _ => token.secrets.insert(0, new),
        }
        self.live.insert(name, token);
        self.apply_entries();
    }

    fn apply_entries(&mut self) {
        let entry = |(name, token): (&String, &LiveToken)| {
            let hashes: Vec<_> = token.secrets.iter().map(|secret| TokenHash::of(secret.as_bytes())).collect();
            json!({ "name": name, "hash": hashes, "allow": [format!("read:{}", token.prefix)] })
        };
        let entries: Vec<_> = self.live.iter().filter(|(_, token)| token.is_declared).map(entry).collect();
        let file = self.local.path("tokens.yaml");
        fs::write(&file, format!("tokens: {}\n", json!(entries))).expect("written");
        self.send(&format!("token apply -f {}", file.display()));
        self.send(&format!("token apply -f {} --dry-run", file.display()));
    }

    fn take_a_node_down(&mut self) {
        let node = self.random.random_range(0..3);
        let pid = self.local.pids()[NODES[node]];
        let paused = self.random.random_bool(0.3).then(|| Pid::from_raw(pid.cast_signed()));
        match paused {
            Some(pid) => kill(pid, Signal::SIGSTOP).expect("it runs"),
            None => self.local.kill([&pid]),
        }
        self.down = Some((node, paused));
    }

    /// Brings the node back, from a state directory of any age.
    fn recover(&mut self, restores: bool) {
        if let Some((_, Some(pid))) = self.down.take() {
            kill(pid, Signal::SIGCONT).expect("it runs");
            eventually("the node catches up", || self.wrong_reads().is_empty());
            eventually("the cluster is healthy", || self.local.run("cluster status").exit == 0);
        }
        let file = self.local.dir().join("tokens");
        self.old_files.push(fs::read(&file).expect("readable"));
        // A restore forms another cluster, whose backups need a directory of their own.
        let backups = format!("saved-{}/", self.old_files.len());
        if restores {
            self.local.succeeds(&format!("backup {backups}"));
            delete_stores(&self.local);
        }
        let old = &self.old_files[self.random.random_range(0..self.old_files.len())];
        certificates::write_private(&file, old).expect("written");
        self.local.succeeds(&if restores {
            format!("cluster up --restore-from {backups}")
        } else {
            "cluster up".into()
        });
    }

    fn wrong_reads(&self) -> Vec<String> {
        let mut expected: Vec<(&str, String, u16)> =
            self.dead.iter().map(|secret| (&**secret, "k".into(), 401)).collect();
        for LiveToken { secrets, prefix, .. } in self.live.values() {
            for secret in secrets {
                expected.extend([(&**secret, format!("{prefix}k"), 200), (&**secret, "k".into(), 403)]);
            }
        }
        let nodes: Vec<usize> = (0..3).filter(|node| self.down.is_none_or(|(down, _)| down != *node)).collect();
        let reads: Vec<(&str, &str)> = expected.iter().map(|(secret, key, _)| (*secret, key.as_str())).collect();
        let statuses = read_statuses(&self.local, &nodes, &reads);
        let wrong = expected.iter().zip(statuses).filter(|(read, got)| got.iter().any(|status| *status != read.2));
        wrong.map(|(read, got)| format!("{read:?}: {got:?}")).collect()
    }
}

fn run_life(seed: u64, steps: usize) {
    let local = LocalTestCluster::started();
    let alice = RemoteOperator::new(&local, "alice");
    let mut live = BTreeMap::new();
    for name in ["line1", "line2", "entry1", "entry2", "entry3"] {
        let is_declared = name.starts_with("entry");
        let secret =
            if is_declared { name.into() } else { add_line(&local.dir().join("tokens"), &format!("{name}@f/")) };
        live.insert(name.to_owned(), LiveToken { secrets: vec![secret], prefix: "f/".into(), is_declared });
    }
    local.succeeds("certs sync");

    let (random, old_files) =
        (StdRng::seed_from_u64(seed), vec![fs::read(local.dir().join("tokens")).expect("readable")]);
    let mut life = Life { local, alice, random, live, dead: Vec::new(), old_files, down: None };
    life.apply_entries();
    for step in 0..steps {
        match life.random.random_range(0..10) {
            _ if step % 15 == 14 => life.recover(true),
            0..=2 if life.down.is_none() => life.take_a_node_down(),
            0..=2 => life.recover(false),
            _ => life.change_a_token(step),
        }
        assert_eq!(life.wrong_reads(), [""; 0], "seed {seed}, step {step}");
    }
    life.recover(false);
    assert_eq!(life.wrong_reads(), [""; 0], "seed {seed}");
}

#[test]
#[ignore = "deep: commands"]
fn nodes_accept_exactly_the_live_tokens() {
    run_life(testkit::search::first_seed(), 18);
}

#[test]
#[ignore = "deep: resume"]
fn nodes_accept_exactly_the_live_tokens_in_longer_lives() {
    (1..=3).for_each(|offset| run_life(testkit::search::first_seed() + offset, 45));
}
