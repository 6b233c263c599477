//! A cluster's state in AWS, used from several state directories.
//!
//! `lock` tests concurrent and killed commands, `secrets` sharing and its migration, `recovery` the loss of a
//! machine or a cluster, and `lost_data` the refusal to replace it. This file has their helpers.

mod lock;
pub(crate) mod lost_data;
pub(crate) mod recovery;
mod secrets;

use std::process::Command;

use serde_json::{Value, json};

use crate::client::EmulatorClient;
use crate::harness::AwsTestBed;

const BUCKET: &str = "/kvstore-dev-state-123456789012-us-east-1";
const UP: &str = "cluster up -f cluster.yaml --yes";
const FETCH: &str = "cluster share --fetch -f cluster.yaml --state-dir second";

/// Returns whether the state's bucket exists, and the number of secrets in Secrets Manager.
pub(crate) fn stored(bed: &AwsTestBed) -> (bool, usize) {
    (bed.client().s3("GET", BUCKET, "").status == 200, list_secrets(bed).len())
}

fn list_secrets(bed: &AwsTestBed) -> Vec<Value> {
    let all = bed.client().json("secretsmanager", "secretsmanager.ListSecrets", &json!({})).json();
    all["SecretList"].as_array().expect("a list").clone()
}

pub(crate) fn read_record(client: EmulatorClient) -> Value {
    client.s3("GET", &format!("{BUCKET}/state.json"), "").json()
}

pub(crate) fn edit_record(client: EmulatorClient, edit: impl FnOnce(&mut Value)) {
    let mut record = read_record(client);
    edit(&mut record);
    assert_eq!(client.s3("PUT", &format!("{BUCKET}/state.json"), &record.to_string()).status, 200);
}

fn read_parameter(bed: &AwsTestBed, name: &str) -> String {
    let reply = bed.client().json("ssm", "AmazonSSM.GetParameter", &json!({ "Name": name, "WithDecryption": true }));
    reply.json()["Parameter"]["Value"].as_str().expect("a value").to_owned()
}

/// Returns the sorted names of the tokens that the nodes read.
fn delivered_tokens(bed: &AwsTestBed) -> Vec<String> {
    let tokens = kvnode_api::tokens::Tokens::parse(&read_parameter(bed, "/kvstore-dev/tokens")).expect("a list");
    let mut names: Vec<String> = tokens.entries().iter().map(|entry| entry.owner().to_owned()).collect();
    names.sort();
    names
}

/// Adds lines to the token file, so that a cluster without nodes has tokens to revoke.
fn add_tokens(bed: &AwsTestBed, names: &[&str]) {
    bed.kvctl("token list").exits(0);
    let line = |name: &&str| format!("read {name} {}\n", kvnode_api::tokens::TokenHash::of(name.as_bytes()));
    let carrier = format!("with-{}", names[0]);
    let lines: String = names.iter().chain([&carrier.as_str()]).map(line).collect();
    std::fs::write(bed.file("state/.aws/kvstore-dev/tokens"), read_state_file(bed, "tokens") + &lines)
        .expect("written");
    bed.kvctl(&format!("token revoke {carrier}")).exits(0);
}

fn read_state_file(bed: &AwsTestBed, name: &str) -> String {
    std::fs::read_to_string(bed.file("state/.aws/kvstore-dev").join(name)).expect("in the state directory")
}

fn copy_state(bed: &AwsTestBed, to: &str) {
    assert!(Command::new("cp").arg("-a").args(["state", to].map(|dir| bed.file(dir))).status().expect("cp").success());
}

/// Terminates the instances of `nodes`. Without instances, a change of tokens needs no SSM agent.
fn terminate(bed: &AwsTestBed, nodes: &[&str]) {
    for node in nodes {
        bed.client().ec2("TerminateInstances", &[("InstanceId.1", &running_instance(bed, node))]).xml();
    }
}

fn running_instance(bed: &AwsTestBed, node: &str) -> String {
    let filters = [
        ("Filter.1.Name", "tag:kvstore:role"),
        ("Filter.1.Value.1", node),
        ("Filter.2.Name", "instance-state-name"),
        ("Filter.2.Value.1", "running"),
    ];
    bed.client().ec2("DescribeInstances", &filters).value("instanceId")
}
