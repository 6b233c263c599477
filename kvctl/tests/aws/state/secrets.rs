//! Where the secrets are stored and who can read them, with and without sharing, and in Parameter Store.
//!
//! An old copy of the state directory must never undo a change of tokens.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};
use testkit::run::KILLED;

use super::{
    BUCKET, FETCH, UP, add_tokens, copy_state, delivered_tokens, list_secrets, read_parameter, read_record,
    read_state_file, running_instance, stored, terminate,
};
use crate::commands::references::write_spec;
use crate::commands::run_expecting_refusal;
use crate::harness::{AwsTestBed, DOWN, OPERATOR_ACCESS_KEY};
use crate::proxy::{FaultEffect, FaultRule, Trigger};

/// The output of `kvctl aws policy` in 0.3.0.
const POLICY_OF_0_3_0: &str = include_str!("../fixtures/policy-0.3.0.json");

fn assert_old_copy_undoes_nothing(bed: &AwsTestBed) {
    terminate(bed, &["a1", "b1", "c1"]);
    add_tokens(bed, &["leaked", "unused", "reports", "shop"]);
    copy_state(bed, "copy");
    bed.kvctl("token revoke leaked").exits(0);
    bed.kvctl("token revoke unused --state-dir copy").exits(0);
    assert_eq!(delivered_tokens(bed), ["kvctl", "reports", "shop"]);
    assert!(!bed.kvctl("token list").exits(0).stdout.contains("unused"));
    run_expecting_refusal(bed, "token create app", Vec::new(), 1, &["needs a quorum", "no instance is running"]);
}

fn assert_repairs_need_no_key(bed: &AwsTestBed) {
    bed.client().configure(&json!({ "denied": ["secretsmanager:GetSecretValue"] }));
    for dir in ["state", "reader"] {
        terminate(bed, &["b1"]);
        bed.kvctl(&format!("{UP} --state-dir {dir}")).exits(0);
        run_expecting_refusal(bed, &format!("token rotate --state-dir {dir}"), Vec::new(), 15, &["GetSecretValue"]);
    }
    run_expecting_refusal(bed, "cluster share --stop --state-dir reader", Vec::new(), 15, &["GetSecretValue"]);
    bed.client().configure(&json!({ "denied": [] }));
}

#[test]
fn new_cluster_is_shared_and_read_only_roles_get_no_secret() {
    let Some(bed) = AwsTestBed::start() else { return };
    write_spec(&bed, "");
    let announced = ["the CA key and the admin token go to AWS"];
    run_expecting_refusal(&bed, "cluster plan -f cluster.yaml", Vec::new(), 10, &announced);
    run_expecting_refusal(&bed, "cluster up -f cluster.yaml", Vec::new(), 13, &announced);
    bed.kvctl(UP).exits(0);
    let (record, token) = (read_record(bed.client()), read_state_file(&bed, "admin.token"));
    let data = STANDARD.decode(record["secrets"]["data"].as_str().expect("shared")).expect("base64");
    let readable = format!("{record}{}", String::from_utf8_lossy(&data));
    assert!(!readable.contains("PRIVATE KEY") && !readable.contains(token.trim()));

    // What ReadOnlyAccess and AmazonSSMFullAccess allow in the three services.
    let actions = ["s3:Get*", "s3:List*", "ssm:*", "secretsmanager:Describe*", "secretsmanager:List*"];
    bed.client()
        .enforce("reader", &json!({ "Statement": [{ "Effect": "Allow", "Action": actions, "Resource": "*" }] }));
    for (who, status) in [("reader", 400), (running_instance(&bed, "a1").leak(), 400), (OPERATOR_ACCESS_KEY, 200)] {
        let request = json!({ "SecretId": record["secrets"]["key_name"] });
        let reply = bed.client().signing_as(who).json("secretsmanager", "secretsmanager.GetSecretValue", &request);
        assert_eq!(reply.status, status, "{who}");
        assert!(!reply.body.contains("cannot authorize"), "{}", reply.body);
    }
    for line in ["cluster status", "cluster plan", "verify all"] {
        bed.kvctl_with(&format!("{line} -f cluster.yaml --state-dir reader"), Vec::new(), 0).exits(0);
        assert!(bed.proxy.calls().iter().all(|call| !call.mutating && call.action != "GetSecretValue"), "{line}");
    }
    assert_repairs_need_no_key(&bed);
    assert_old_copy_undoes_nothing(&bed);

    std::fs::remove_file(bed.file("state/.aws/kvstore-dev/admin.token")).expect("there");
    let kill = FaultRule { actions: "CreateSecret", when: Trigger::Always, effect: FaultEffect::KillAfter };
    assert_eq!(bed.kvctl_with("cluster share --yes", vec![kill], 0).exit, KILLED);
    bed.kvctl_with("cluster share --yes --kms-key alias/operators", Vec::new(), 0).exits(0);
    assert_eq!(list_secrets(&bed).iter().map(|secret| &secret["KmsKeyId"]).collect::<Vec<_>>(), ["alias/operators"]);
    bed.delete_state();
    bed.kvctl("cluster share --stop -f cluster.yaml").exits(0);
    assert_eq!((stored(&bed), read_state_file(&bed, "admin.token")), ((true, 0), token));
    run_expecting_refusal(&bed, FETCH, Vec::new(), 1, &["nothing is shared"]);
}

#[test]
#[ignore = "deep: aws-commands"]
fn only_a_new_cluster_gets_declared_tokens_without_its_nodes() {
    let Some(bed) = AwsTestBed::start() else { return };
    let declare =
        |allow| write_spec(&bed, &format!("tokens: [{{name: shop, hash: {}, allow: [{allow}]}}]\n", "a".repeat(64)));
    declare("read");
    // These instances have no agent, so the delivery stays unfinished.
    let run = bed.kvctl(UP);
    assert!(run.exits(14).stderr.contains("has not reached these instances"), "{run}");
    assert!(read_parameter(&bed, "/kvstore-dev/tokens").contains("shop"));

    terminate(&bed, &["a1", "b1", "c1"]);
    declare("admin");
    run_expecting_refusal(&bed, "token apply -f cluster.yaml", Vec::new(), 1, &["needs a quorum"]);
}

#[test]
#[ignore = "deep: aws"]
fn policy_of_0_3_0_gives_a_warning_and_an_unshared_cluster() {
    let Some(bed) = AwsTestBed::start() else { return };
    bed.client().enforce(OPERATOR_ACCESS_KEY, &serde_json::from_str(POLICY_OF_0_3_0).expect("JSON"));
    write_spec(&bed, "");
    assert!(bed.kvctl(UP).exits(0).stderr.contains("warning: the CA key and the admin token stay on this machine"));
    assert_eq!(stored(&bed), (true, 0));
    run_expecting_refusal(&bed, UP, Vec::new(), 0, &["to store them: kvctl cluster share"]);
    assert_old_copy_undoes_nothing(&bed);

    add_tokens(&bed, &["later", "other"]);
    assert_eq!(delivered_tokens(&bed), ["kvctl", "later", "other", "reports", "shop"]);

    let effect = FaultEffect::Refuse { status: 400, code: "AccessDeniedException", message: "no" };
    let deny = FaultRule { actions: "PutParameter", when: Trigger::Always, effect };
    bed.kvctl_with("token revoke later", vec![deny], 0).exits(15);
    run_expecting_refusal(&bed, "token revoke shop --state-dir copy", Vec::new(), 13, &["unfinished change of tokens"]);
    bed.kvctl("token revoke reports").exits(0);
    bed.kvctl("token revoke shop --state-dir copy").exits(0);
    assert_eq!(delivered_tokens(&bed), ["kvctl", "other"]);
    bed.kvctl(DOWN).exits(0);
    assert_eq!(stored(&bed), (false, 0));
}

/// Leaves the cluster as `cluster share` of 0.3.0 did: without a record, and with its secrets in Parameter Store.
fn share_as_0_3_0(bed: &AwsTestBed) {
    let dir = bed.file("state/.aws/kvstore-dev");
    let mut network = read_record(bed.client())["config"]["network"].take();
    network.as_object_mut().expect("an object").remove("share_secrets");
    bed.client().s3("DELETE", &format!("{BUCKET}/state.json"), "");
    for name in ["synced.json", "daemon.json"] {
        std::fs::remove_file(dir.join(name)).expect("there");
    }
    let certificates = dir.join("certs").read_dir().expect("there").flatten();
    let names = certificates.map(|file| format!("certs/{}", file.file_name().display()));
    let names = names.chain(["keyring", "tokens", "admin.token"].map(str::to_owned));
    let files: Map<String, Value> = names.map(|name| (name.clone(), read_state_file(bed, &name).into())).collect();
    let text = json!({ "network": network, "engine": "sdk", "key": "alias/operators", "files": files }).to_string();
    let revision = hex::encode(&Sha256::digest(&text)[..16]);
    let chunks = text.as_bytes().chunks(3072).enumerate();
    let chunks = chunks.map(|(index, chunk)| (format!("{revision}-{index}"), STANDARD.encode(chunk)));
    for (name, value) in chunks.chain([("current".to_owned(), revision.clone())]) {
        let request = json!({ "Name": format!("/kvstore-dev.shared/{name}"), "Value": value, "Type": "SecureString" });
        bed.client().json("ssm", "AmazonSSM.PutParameter", &request).json();
    }
    std::fs::write(dir.join("shared.json"), json!({ "revision": revision }).to_string()).expect("written");
}

/// Returns the decoded content of the parameters in which 0.3.0 shares.
fn shared_parameters(bed: &AwsTestBed) -> String {
    let request = json!({ "ParameterFilters": [{ "Key": "Path", "Values": ["/kvstore-dev.shared"] }] });
    let all = bed.client().json("ssm", "AmazonSSM.DescribeParameters", &request).json();
    let names = all["Parameters"].as_array().expect("a list").iter().filter_map(|one| one["Name"].as_str());
    let chunks = names.filter(|name| !name.ends_with("current")).map(|name| read_parameter(bed, name));
    String::from_utf8(chunks.flat_map(|chunk| STANDARD.decode(chunk).expect("base64")).collect()).expect("text")
}

#[test]
#[ignore = "deep: aws"]
fn secrets_in_parameter_store_are_fetched_and_change_only_after_they_have_moved() {
    let Some(bed) = AwsTestBed::start() else { return };
    write_spec(&bed, "share_secrets: false\n");
    bed.kvctl(UP).exits(0);
    share_as_0_3_0(&bed);
    let shared = shared_parameters(&bed);
    write_spec(&bed, "");
    std::fs::write(bed.file("bin/kvnode"), "#!/bin/sh\n# a newer release\n").expect("written");
    let before = bed.inventory();
    bed.kvctl("cluster status").exits(0);
    bed.kvctl(FETCH).exits(0);
    // The first `up` records what 0.3.0 did not, and changes no resource.
    let run = bed.kvctl(UP);
    assert!(run.exits(0).stderr.contains("CHANGES  kvstore-dev: specification, scheduled jobs  "), "{run}");
    assert!(run.stderr.contains("are in Parameter Store") && run.stderr.contains("of a1 were not checked"), "{run}");
    assert!(before.missing_in(&bed.inventory()).iter().all(|name| name.contains(".shared/")));

    // A repair and a change of the specification need no new secret. Another machine gets the new specification.
    terminate(&bed, &["b1"]);
    write_spec(&bed, "tags: {Team: shop}\n");
    bed.kvctl(UP).exits(0);
    bed.kvctl("cluster share --fetch -f cluster.yaml --state-dir third").exits(0);
    // These instances run no agent, so their jobs stay unknown.
    let plan = bed.kvctl("cluster plan --state-dir third");
    assert!(plan.exits(10).stdout.starts_with("CHANGES  kvstore-dev: scheduled jobs  "), "{plan}");

    for line in ["token rotate", "certs renew --yes"] {
        run_expecting_refusal(&bed, line, Vec::new(), 13, &["in Parameter Store", "kvctl cluster share"]);
    }
    assert_eq!(shared_parameters(&bed), shared);

    bed.kvctl("cluster share --yes --state-dir second").exits(0);
    assert_eq!(shared_parameters(&bed), "");
    assert_eq!(list_secrets(&bed)[0]["KmsKeyId"], "alias/operators");
    assert_old_copy_undoes_nothing(&bed);
    bed.kvctl(DOWN).exits(0);
    assert_eq!(stored(&bed), (false, 0));
}

#[test]
#[ignore = "deep: aws-commands"]
fn share_without_secrets_manager_stores_no_secret_in_parameter_store() {
    let Some(bed) = AwsTestBed::start() else { return };
    write_spec(&bed, "share_secrets: false\n");
    bed.kvctl(UP).exits(0);
    bed.client().configure(&json!({ "denied": ["secretsmanager:CreateSecret"] }));

    let run = bed.kvctl("cluster share --yes");
    assert!(run.exits(15).stderr.contains("CreateSecret"), "{run}");
    assert_eq!((stored(&bed), shared_parameters(&bed)), ((true, 0), String::new()));
}
