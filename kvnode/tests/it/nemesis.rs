//! What goes wrong, one or two things at a time: nodes die, stall, are cut off, lose their clock or their disk.
//!
//! Faults come from a shuffled deck, so that a long run meets all of them equally often and a short one never the same
//! few. A second disk is taken only when the first one's node is in sync again: two of three lost copies are not
//! survived. Everything else may meet anything. All is drawn from one seed; when it strikes is up to the machine.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kvnode::api::types::RingChangeRequest;
use kvnode::runtime::clock;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;

use super::cluster::Cluster;
use super::mixture::Shared;
use super::network::Switch;

/// What a clock shows too much or too little, as libfaketime takes it.
const OFFSETS: [&str; 6] = ["+2", "-2", "+5", "-5", "+3600", "-3600"];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    Killed,
    /// Killed and started at once: nobody takes it for dead, and if its clock is wrong it begins with that.
    Restarted,
    Paused,
    /// Nothing from this node reaches the others, or nothing from them reaches it, or both.
    CutOff,
    /// The same between two nodes.
    CutFromOne,
    WrongClock,
    DamagedLog,
    WipedDisk,
    /// An operator empties the node, or fills the one that was emptied before.
    RingChange,
}

/// What every run meets.
const DECK: [Fault; 11] = [
    Fault::Killed,
    Fault::Restarted,
    Fault::Restarted,
    Fault::Paused,
    Fault::Paused,
    Fault::CutOff,
    Fault::CutOff,
    Fault::CutFromOne,
    Fault::WrongClock,
    Fault::WrongClock,
    Fault::WipedDisk,
];

impl Fault {
    fn takes_disk(self) -> bool {
        matches!(self, Self::DamagedLog | Self::WipedDisk)
    }
}

/// Breaks nodes and heals them.
pub(super) struct Nemesis {
    random: StdRng,
    shared: Arc<Shared>,
    switch: Switch,
    /// What this run meets besides [`DECK`].
    extra: &'static [Fault],
    deck: Vec<Fault>,
    /// What it did, and when.
    pub(super) diary: Vec<String>,
    /// How often it did what.
    pub(super) done: BTreeMap<String, usize>,
}

/// Where a node's process reads how wrong its clock is.
pub(super) fn offset_file(cluster: &Cluster, node: usize) -> PathBuf {
    cluster.nodes[node].directory.join("offset")
}

impl Nemesis {
    pub(super) fn new(random: StdRng, shared: Arc<Shared>, extra: &'static [Fault]) -> Self {
        let (deck, diary, done) = (Vec::new(), Vec::new(), BTreeMap::new());
        Self { random, shared, switch: Switch::new(), extra, deck, diary, done }
    }

    /// One or two faults at two nodes or one, for up to some seconds; then all is well again for a moment.
    pub(super) async fn strike(&mut self, cluster: &mut Cluster) {
        let victim = self.random.random_range(0..cluster.nodes.len());
        let fault = self.draw(cluster, true).await;
        self.inflict(cluster, fault, victim).await;
        if self.random.random_bool(0.5) {
            clock::sleep(Duration::from_millis(self.random.random_range(0..1000))).await;
            let second = self.draw(cluster, !fault.takes_disk()).await;
            let other =
                if self.random.random_bool(0.4) { victim } else { self.random.random_range(0..cluster.nodes.len()) };
            if other == victim && [fault, second].contains(&Fault::WrongClock) {
                self.shared.misled.begin(victim, self.shared.now());
            }
            self.inflict(cluster, second, other).await;
        }
        clock::sleep(Duration::from_millis(self.random.random_range(300..4000))).await;
        self.heal(cluster);
        clock::sleep(Duration::from_millis(self.random.random_range(200..2000))).await;
    }

    /// The next fault of the deck. One that takes a disk waits in it until it can be survived.
    async fn draw(&mut self, cluster: &Cluster, may_take_disk: bool) -> Fault {
        let is_in_sync = may_take_disk && all_in_sync(cluster).await;
        loop {
            if let Some(place) = self.deck.iter().rposition(|fault| is_in_sync || !fault.takes_disk()) {
                return self.deck.remove(place);
            }
            let mut fresh = [&DECK, self.extra].concat();
            fresh.shuffle(&mut self.random);
            self.deck.splice(0..0, fresh);
        }
    }

    async fn inflict(&mut self, cluster: &mut Cluster, fault: Fault, victim: usize) {
        let mut more = String::new();
        match fault {
            Fault::Killed => cluster.kill(victim),
            Fault::Restarted => {
                cluster.kill(victim);
                cluster.start_node(victim);
            }
            Fault::RingChange => more = change_ring(cluster, victim).await.unwrap_or_else(|error| error.to_string()),
            Fault::Paused => cluster.pause(victim),
            Fault::CutOff | Fault::CutFromOne => {
                let others: Vec<Ipv4Addr> = cluster.nodes.iter().map(|node| node.host).collect();
                let other = (victim + self.random.random_range(1..others.len())) % others.len();
                let met = |index: usize| index != victim && (fault == Fault::CutOff || index == other);
                let directions = self.random.random_range(0..3);
                more = ["out", "in", "both ways"][directions].to_owned();
                let pairs = (0..others.len()).filter(|&index| met(index)).flat_map(|index| {
                    let (out, back) = ((others[victim], others[index]), (others[index], others[victim]));
                    [(directions != 1).then_some(out), (directions != 0).then_some(back)].into_iter().flatten()
                });
                self.switch.cut(&pairs.collect::<Vec<_>>());
            }
            Fault::WrongClock => {
                more = OFFSETS[self.random.random_range(0..OFFSETS.len())].to_owned();
                std::fs::write(offset_file(cluster, victim), &more).expect("written");
            }
            Fault::DamagedLog | Fault::WipedDisk => {
                cluster.kill(victim);
                more = self.spoil(&cluster.nodes[victim].directory.join("data"), fault);
            }
        }
        self.note(&format!("{fault:?}"), &format!("{} {more}", cluster.nodes[victim].name));
    }

    /// Flips a bit of the engine's file or of the write-ahead log, or takes everything.
    fn spoil(&mut self, data: &Path, fault: Fault) -> String {
        if fault == Fault::WipedDisk {
            std::fs::remove_dir_all(data).expect("a data folder");
            return String::new();
        }
        // What was put aside before is not needed any more, and would one day keep the node from starting.
        drop(std::fs::remove_dir_all(data.join("put-aside")));
        let logs = ["sled/db", "sled/open/0.log", "sled/open/1.log"].map(|name| data.join(name));
        let logs: Vec<_> = logs.iter().filter(|log| log.metadata().is_ok_and(|file| file.len() > 0)).collect();
        let log = logs[self.random.random_range(0..logs.len())];
        let mut bytes = std::fs::read(log).expect("the log");
        let place = self.random.random_range(0..bytes.len());
        bytes[place] ^= 1 << self.random.random_range(0..8);
        std::fs::write(log, &bytes).expect("the log");
        format!("at byte {place} of {}", bytes.len())
    }

    /// Ends every fault; does not wait for what follows from it.
    pub(super) fn heal(&mut self, cluster: &mut Cluster) {
        for node in 0..cluster.nodes.len() {
            let file = offset_file(cluster, node);
            if std::fs::read(&file).is_ok_and(|offset| offset != b"+0") {
                std::fs::write(file, "+0").expect("written");
            }
        }
        self.shared.misled.end(self.shared.now());
        self.switch.restore();
        cluster.restart_distrusted();
        cluster.heal();
        self.note("healed", "");
    }

    fn note(&mut self, what: &str, more: &str) {
        let seconds = Duration::from_nanos(self.shared.now()).as_secs_f64();
        self.diary.push(format!("{seconds:9.3} s  {what} {more}"));
        *self.done.entry(what.to_owned()).or_default() += 1;
    }
}

/// Asks once, and does not wait for the partitions; what it asked for.
async fn change_ring(cluster: &Cluster, victim: usize) -> Result<String, kvclient::Error> {
    let (client, mut request) = (cluster.client(victim), RingChangeRequest::default());
    match client.ring().await?.nodes.into_iter().find(|node| node.partitions == 0) {
        Some(empty) => request.add.push(empty.name),
        None => request.drain.push(cluster.nodes[victim].name.clone()),
    }
    let moves = client.change_ring(&request).await?.moves;
    Ok(format!("fills {:?}, empties {:?}: {moves} copies", request.add, request.drain))
}

/// Whether every node holds all that it should: one that is rebuilt is not ready.
pub(super) async fn all_in_sync(cluster: &Cluster) -> bool {
    let mut epochs = Vec::new();
    for index in 0..cluster.nodes.len() {
        let client = cluster.client(index);
        let is_ready = client.readyz().await.is_ok_and(|probe| probe.ok);
        let Some(ring) = client
            .ring()
            .await
            .ok()
            .filter(|ring| is_ready && ring.change.as_ref().is_none_or(|change| change.rebuilding.is_empty()))
        else {
            return false;
        };
        // A store with damaged records is as good as lost.
        if !client.metrics().await.is_ok_and(|text| text.contains("kvnode_store_damaged_reads_total 0")) {
            return false;
        }
        epochs.push(ring.epoch);
    }
    epochs.iter().all(|epoch| *epoch == epochs[0])
}
