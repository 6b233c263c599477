//! The audit log names who did what, from where, and with which outcome.

use std::collections::BTreeSet;

use kvclient::types::{BatchOperation, BatchRequest};
use kvclient::{Client, Config, Options};
use serde_json::Value;
use sha2::{Digest, Sha256};
use testkit::wait::eventually;

use super::local::LocalTestCluster;

#[test]
fn admin_actions_prefix_deletes_and_refused_tokens_are_logged() {
    let local = LocalTestCluster::with_six_nodes();
    let mut secrets = Vec::new();
    let mut as_user = |name: &str, secret: String| {
        let file = local.path(name);
        std::fs::write(&file, &secret).expect("written");
        secrets.push(secret.trim().to_owned());
        format!("--token-file {}", file.display())
    };
    let alice = as_user("alice", local.succeeds("-q token create alice --role admin"));
    let bob = as_user("bob", local.succeeds("-q token create bob --role read"));
    let shop = as_user("shop", local.succeeds("-q token create shop --role write --prefix private-shop/"));
    let stranger = as_user("stranger", "kv_admin_guessed".to_owned());
    eventually("the nodes know the tokens", || local.run(&format!("{shop} node list")).exit == 0);

    local.succeeds("-q kv put private-shop/key value");
    local.succeeds(&format!("{alice} kv delete private-shop/ --prefix --yes"));
    local.succeeds(&format!("{alice} node drain c2"));
    local.exits(13, &format!("{alice} node drain nobody"));
    local.exits(15, &format!("{bob} node undrain c2"));
    local.exits(15, &format!("{stranger} kv get private-key"));
    local.exits(15, &format!("{shop} kv get private-key"));
    delete_without_the_header(&local);
    local.succeeds("token rotate bob --end-old --pacing off");
    local.succeeds(&format!("{alice} token revoke shop"));
    local.succeeds("token rotate --end-old");
    local.succeeds("certs renew --node b1");

    let expected = [
        "alice delete-prefix ok deleted 1 of 1 keys",
        "kvctl delete-batch partial deleted 1 of 2 keys",
        "alice ring ok drain c2",
        "alice ring failed drain nobody; dry run",
        "bob ring denied ",
        "(unknown) get denied ",
        "shop get denied ",
        "kvctl token-change ok create alice (admin)",
        "kvctl change-tokens ok rotate bob",
        "alice token-change ok revoke shop (write)",
        "(reload) token-add ok kvctl.previous (admin)",
        "(reload) token-change ok kvctl (secret)",
        "(reload) token-remove ok kvctl.previous",
        "(reload) certificate-change ok expires at 2",
    ];
    let mut log = String::new();
    eventually("every line is written", || {
        log = local.succeeds("logs --audit -n 1000 -o jsonl");
        let lines: BTreeSet<String> = log.lines().map(summarize_audit_line).collect();
        expected.iter().all(|start| lines.iter().any(|line| line.starts_with(start)))
    });
    assert!(log.contains(&hex::encode(Sha256::digest("private-shop/"))), "{log}");
    assert_eq!(log.matches("certificate-change").count(), 1, "only b1 has another certificate: {log}");
    assert!(!log.contains("private-") && secrets.iter().all(|secret| !log.contains(secret)), "{log}");
    assert_eq!(local.succeeds("logs --audit -n 2").lines().count(), 2, "the limit counts audit lines only");

    // Query c1, which did not handle the drain request.
    let history = format!("--context {} ring history", local.context_to("c1", None));
    assert!(local.succeeds(&history).contains("partitions begin to move (by alice from 127."));
    local.kill(local.pids().values());
    local.succeeds("cluster up");
    assert!(local.succeeds(&history).contains("(by alice from 127."), "the name is stored");
}

/// Sends a plain batch delete, as kvctl 0.2.0 and other clients do. The second delete fails.
fn delete_without_the_header(local: &LocalTestCluster) {
    let (endpoints, ca_pem, token) = local.credentials();
    let client = Client::new(&Config::new(endpoints, ca_pem, Some(token))).expect("a client");
    let delete = |key: &str| BatchOperation::Delete { key: key.to_owned(), if_match: None, operation: None };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let request = BatchRequest { operations: vec![delete("private-1"), delete("private-%zz")] };
    runtime.block_on(client.batch(&request, Options::default())).expect("a response");
}

/// Returns the token, action, outcome and detail of a log line.
fn summarize_audit_line(line: &str) -> String {
    let line: Value = serde_json::from_str(line).expect("JSON");
    assert_eq!(line["target"], "kvnode::audit");
    let has_client = line["fields"]["client"].as_str().is_some_and(|client| client.starts_with("127."));
    assert_eq!(has_client, line["fields"]["token"] != "(reload)", "{line}");
    ["token", "action", "outcome", "detail"].map(|field| line["fields"][field].as_str().unwrap_or_default()).join(" ")
}
