//! Runs the commands of `docs/operations/running-nodes.md` as printed, and checks the hints for two likely mistakes.
//!
//! One host has the addresses of all three nodes, so no files need to be copied.

use crate::shell_host;

const PAGE: &str = "operations/running-nodes.md";
const GENERATED: &str = "Generate credentials";
const OWN_CA: &str = "Or use your own CA";

/// Returns the code blocks below a heading.
fn blocks(heading: &str) -> Vec<&'static str> {
    let section = testkit::manual(PAGE)
        .split("\n##")
        .find(|section| section.starts_with(&format!("# {heading}\n")))
        .expect(heading);
    section.split("```").skip(1).step_by(2).map(|block| block.trim_start_matches("sh")).collect()
}

/// Returns the commands that make the credentials in one of the two ways, and start the nodes.
fn start_cluster(credentials: &str) -> String {
    let [variables, start] = blocks("Start the nodes")[..] else { panic!("expected the variables and the command") };
    let mut script = blocks(credentials).concat();
    for host in variables.trim().lines() {
        script += &format!("{host}\nip address add $ADDRESS dev lo\n({start}) >$NAME.log 2>&1 &\n");
    }
    script
}

#[tokio::test]
async fn both_recipes_end_with_a_put() {
    let [put, get] = blocks("Write a key")[..] else { panic!("expected a put and a get") };
    for credentials in [GENERATED, OWN_CA] {
        shell_host::run(&format!("{}{put}test \"$({get})\" = world", start_cluster(credentials))).await;
    }
}

#[tokio::test]
async fn node_without_a_ring_logs_the_missing_flag() {
    let flag = "--bootstrap a1,b1,c1";
    let start = start_cluster(GENERATED).replace(flag, "");
    shell_host::run(&format!("{start}eventually grep -q 'WARN.*waiting for a ring.*{flag}' a1.log")).await;
}

#[tokio::test]
async fn node_with_a_server_certificate_logs_the_missing_usage() {
    let start = start_cluster(OWN_CA).replace(",clientAuth", "");
    shell_host::run(&format!("{start}eventually grep -q 'WARN.*clientAuth.*a1/node.pem' a1.log")).await;
}
