//! Today's programs open what each release stored: the nodes' data directories, and a backup.
//!
//! `stored_releases/VERSION.tar.xz` was written by that release's programs, and never changes. It holds:
//!
//! - `cluster/`: the state directory of a local cluster named `old`, without its credentials. From 0.2.0 on it has had
//!   conditional writes and tombstone GC, and from 0.3.0 on its nodes were killed with writes in their logs. The node
//!   `a2`, where there is one, uses fjall.
//! - `expected.json`: the SHA-256 of each value, by percent-encoded key. Deleted and expired keys are not in it.
//! - `backup`, from 0.2.0 on. It was taken before the last writes.
//! - `terraform-sample`, from 0.3.0 on: the Terraform state named `sample`.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use base64::prelude::{BASE64_STANDARD, Engine};
use kvclient::{Client, Config, Options};
use kvnode_api::key_text;
use kvnode_runtime::clock;
use serde_json::Value;
use sha2::{Digest, Sha256};

use super::LocalTestCluster;

/// The key `kept-ttl` of 0.3.0 has expired at this time, in March 2035.
const KEPT_TTL_EXPIRY_SECONDS: u64 = 2_057_820_285;

/// The SHA-256 of each value, by key.
type ValueHashes = BTreeMap<Vec<u8>, String>;

#[test]
fn every_release_has_a_sample() {
    let changelog =
        fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../CHANGELOG.md")).expect("readable");
    let headings = changelog.lines().filter_map(|line| line.strip_prefix("## [")?.split_once(']'));
    let mut released: Vec<&str> = headings.filter(|(_, date)| !date.contains("unreleased")).map(|(it, _)| it).collect();
    released.sort_unstable();

    assert_eq!(released, sample_versions());
}

#[test]
fn stores_and_backups_of_every_release_open_whole() {
    if !testkit::requires("xz") {
        return;
    }
    for version in sample_versions() {
        println!("release {version}");
        let local = LocalTestCluster::named("old");
        let sample = unpack(&local, &version);

        start_on_stored_data(&local, &sample);
        assert_holds(&local, &sample, &expected_hashes(&sample));

        if sample.join("backup").exists() {
            local.succeeds("cluster down old --delete-data --yes");
            local.succeeds(&format!("{} old", local.first_up()));
            local.succeeds("restore sample/backup --yes");
            assert_holds(&local, &sample, &backup_hashes(&sample));
        }
    }
}

fn samples_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/cluster/stored_releases")
}

fn sample_versions() -> Vec<String> {
    let names = fs::read_dir(samples_dir())
        .expect("readable")
        .map(|entry| entry.expect("readable").file_name().into_string().expect("readable"));
    let mut versions: Vec<String> = names.map(|name| name.replace(".tar.xz", "")).collect();
    versions.sort();
    versions
}

fn unpack(local: &LocalTestCluster, version: &str) -> PathBuf {
    let sample = local.path("sample");
    fs::create_dir(&sample).expect("created");
    let archive = samples_dir().join(format!("{version}.tar.xz"));
    assert!(Command::new("tar").arg("-xf").arg(archive).current_dir(&sample).status().expect("tar runs").success());
    sample
}

fn expected_hashes(sample: &Path) -> ValueHashes {
    let listed: BTreeMap<String, String> =
        serde_json::from_slice(&fs::read(sample.join("expected.json")).expect("readable")).expect("readable");
    without_expired(listed.into_iter().map(|(key, hash)| (decode_key(&key), hash)).collect())
}

/// Reads the backup without kvctl's code. Terraform states are left out, because `tfstate show` checks them.
fn backup_hashes(sample: &Path) -> ValueHashes {
    let stored = fs::read(sample.join("backup")).expect("readable");
    let lines = if stored.starts_with(b"{") { stored } else { zstd::decode_all(&*stored).expect("compressed") };
    let records: Vec<Value> =
        serde_json::Deserializer::from_slice(&lines).into_iter().map(|line| line.expect("JSON")).collect();
    let mut hashes = ValueHashes::new();
    for record in &records {
        let (Some(key), Some(value)) = (record["key"].as_str(), record["value"].as_str()) else { continue };
        hashes.insert(decode_key(key), hash(&BASE64_STANDARD.decode(value).expect("base64")));
    }
    assert_eq!(records.last().expect("a last line")["end"]["keys"], hashes.len());

    hashes.retain(|key, _| !key.starts_with(b"terraform/"));
    without_expired(hashes)
}

fn without_expired(mut hashes: ValueHashes) -> ValueHashes {
    hashes.remove(b"expires".as_slice());
    if clock::wall_seconds() >= KEPT_TTL_EXPIRY_SECONDS {
        hashes.remove(b"kept-ttl".as_slice());
    }
    hashes
}

fn decode_key(key: &str) -> Vec<u8> {
    key_text::decode(key.as_bytes()).expect("an encoded key").into_owned()
}

fn hash(value: &[u8]) -> String {
    hex::encode(Sha256::digest(value))
}

/// Starts the sample's cluster with the credentials of a new one, and asserts that no node gave up its store.
fn start_on_stored_data(local: &LocalTestCluster, sample: &Path) {
    local.succeeds(&format!("{} old", local.first_up()));
    local.succeeds("cluster down old");
    for node in ["a1", "b1", "c1"] {
        fs::remove_dir_all(local.dir().join(node)).expect("removed");
    }
    for entry in fs::read_dir(sample.join("cluster")).expect("readable").map(|entry| entry.expect("readable")) {
        fs::rename(entry.path(), local.dir().join(entry.file_name())).expect("moved");
    }

    local.succeeds(&format!("{} old", local.first_up()));

    for node in local.pids().keys() {
        assert!(!local.dir().join(node).join("data/put-aside").exists(), "{node} has quarantined its store");
    }
}

/// Asserts that a read of each key and a listing both give exactly `expected`, and that the Terraform state is there.
#[track_caller]
fn assert_holds(local: &LocalTestCluster, sample: &Path, expected: &ValueHashes) {
    let (endpoints, ca_pem, token) = local.credentials();
    let (mut read, mut listed) = (ValueHashes::new(), ValueHashes::new());
    tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
        let client = Client::new(&Config::new(endpoints, ca_pem, Some(token))).expect("a client");
        for key in expected.keys() {
            let entry = client.get(key, Options::default()).await.expect("a response");
            read.extend(entry.map(|entry| (key.clone(), hash(&entry.value))));
        }
        let mut scan = client.scan(b"");
        while let Some((key, value)) = scan.next_entry().await.expect("a response") {
            listed.insert(key, hash(&value));
        }
    });
    listed.retain(|key, _| !key.starts_with(b"terraform/"));

    for found in [&read, &listed] {
        let keys = expected.keys().chain(found.keys());
        let wrong: Vec<_> =
            keys.filter(|key| found.get(*key) != expected.get(*key)).map(|key| key_text::encode(key)).collect();
        assert_eq!(wrong, [""; 0]);
    }
    if let Ok(state) = fs::read_to_string(sample.join("terraform-sample")) {
        assert_eq!(local.succeeds("tfstate show sample").trim_end(), state.trim_end());
    }
}
