//! A command works on the AWS cluster that it names, and `cluster spec` prints what that cluster was built from.

use std::fs::{self, File};
use std::os::unix::fs::DirBuilderExt;

use super::options::OPTIONS;
use super::{assert_no_changes, assert_refusal, run_expecting_refusal};
use crate::harness::AwsTestBed;
use crate::target_cases::{SECOND, SECOND_FILE, SELECTED, Selector, cases};

/// Records a cluster as an interrupted first `up` does, selects it, and returns its specification.
fn record_cluster(bed: &AwsTestBed, label: &str, account: &str) -> String {
    let name = label.split('.').next().expect("a name");
    let init = format!("cluster init {name} --provider aws --nodes-per-zone 2 --to -");
    let text = bed.kvctl(&init).exits(0).stdout.clone();
    let dir = bed.file("state/.aws").join(label);
    fs::DirBuilder::new().recursive(true).mode(0o700).create(&dir).expect("made");
    fs::write(dir.join("cluster.yaml"), &text).expect("written");
    select_context(bed, label, "aws", &serde_json::json!({"account": account, "region": "us-east-1"}));
    text
}

fn select_context(bed: &AwsTestBed, name: &str, provider: &str, location: &serde_json::Value) {
    let context = serde_json::json!({
        "provider": provider, "cluster": name, "endpoints": [], "ca_file": "", "token_file": "", "aws": location,
    });
    let mut contexts = kvctl::context::Contexts::load(&bed.file("state")).expect("readable");
    contexts.contexts.insert(name.to_owned(), serde_json::from_value(context).expect("a context"));
    contexts.current = Some(name.to_owned());
    contexts.save(&bed.file("state")).expect("saved");
}

#[test]
#[ignore = "deep: aws-commands"]
fn every_selector_leaves_the_selected_aws_cluster_untouched() {
    let Some(bed) = AwsTestBed::start() else { return };
    fs::write(bed.file(SECOND_FILE), record_cluster(&bed, SECOND, "222222222222")).expect("written");
    record_cluster(&bed, SELECTED, "123456789012");
    // kvctl asks these programs for their version before it connects.
    for (program, version) in
        [("terraform", r#"{"terraform_version":"1.11.4"}"#), ("session-manager-plugin", "1.2.764.0")]
    {
        testkit::executable::write(&bed.file("bin").join(program), format!("#!/bin/sh\necho '{version}'\n"));
    }

    for selector in [Selector::Name, Selector::File, Selector::Stdin, Selector::Context] {
        for case in cases("aws", selector) {
            let mut command = bed.command(&case.line);
            command.env("PATH", bed.file("bin")).stdin(File::open(bed.file(SECOND_FILE)).expect("a file"));
            let run = bed.run_to_completion(command);
            assert!(Some(run.exit) == case.exit && run.to_string().contains(case.text), "{}: {run}", case.line);
            assert!(!run.to_string().contains(SELECTED), "{}: {run}", case.line);
            assert_no_changes(&bed, &run);
        }
    }
    for case in cases("aws", Selector::File) {
        assert_refusal(&bed, &bed.kvctl(&format!("{} {SELECTED}", case.line)), 2, &["but the command names"]);
    }
    assert_eq!(fs::read_dir(bed.file("state/.aws").join(SELECTED)).expect("kept").count(), 1);
}

#[test]
fn the_default_aws_cluster_is_not_reset_or_deleted_through_a_local_context() {
    let Some(bed) = AwsTestBed::start() else { return };
    record_cluster(&bed, "kvstore-dev", "123456789012");
    select_context(&bed, "laptop", "local", &serde_json::Value::Null);

    let plan = bed.kvctl("cluster plan --provider aws --skip-preflight -o json");
    assert!(plan.exits(10).stdout.contains("kvstore-dev-node-a2"), "{plan}");
    for command in ["cluster down --provider aws", "terraform destroy"] {
        let line = format!("--context laptop {command} --delete-data --yes -o jsonl");
        let run = run_expecting_refusal(&bed, &line, Vec::new(), 2, &["the context laptop is not in AWS"]);
        assert_eq!(run.stdout, "{\"event\":\"end\",\"exit_code\":2}\n");
    }
}

#[test]
fn an_inventory_script_distinguishes_clusters_of_one_name() {
    let Some(bed) = AwsTestBed::start() else { return };
    record_cluster(&bed, "shop-dev", "123456789012");
    record_cluster(&bed, "shop-dev.us-east-1", "222222222222");
    assert!(bed.kvctl("inventory --script").exits(0).stdout.contains(" inventory shop-dev.us-east-1 "));
}

#[test]
fn up_finds_the_printed_aws_specification_unchanged() {
    let Some(bed) = AwsTestBed::start() else { return };
    run_expecting_refusal(&bed, "cluster spec --provider aws", Vec::new(), 2, &["no specification"]);
    fs::write(bed.file("first.yaml"), OPTIONS).expect("written");
    bed.kvctl("cluster up -f first.yaml --partitions 64 --yes").exits(0);

    let printed = bed.kvctl("cluster spec").exits(0).stdout.clone();
    fs::write(bed.file("printed.yaml"), &printed).expect("written");
    let run = bed.kvctl_with("cluster up -f printed.yaml", Vec::new(), 0);
    assert_eq!(bed.proxy.changing_actions(), [""; 0], "{}", run.exits(0));

    // Another machine needs only a file that identifies the cluster.
    bed.delete_state();
    fs::write(bed.file("name.yaml"), "provider: aws\n").expect("written");
    assert_eq!(bed.kvctl("cluster spec -f name.yaml").exits(0).stdout, printed);
}
