//! A missing, outdated or invalid Terraform binary is reported before any AWS call.

use crate::harness::AwsTestBed;

#[test]
fn unusable_terraform_is_reported_before_any_aws_call() {
    let Some(bed) = AwsTestBed::start() else { return };
    let script = |name: &str, text: &str| {
        let path = bed.file(name);
        testkit::executable::write(&path, format!("#!/bin/sh\n{text}\n"));
        path
    };
    let old = script("old", r#"echo '{"terraform_version":"1.9.8"}'"#);
    let other = script("other", "echo hello");
    let up = "cluster up --provider aws --engine terraform --yes";
    let check = |line: &str, exit: i32, expected: &str| {
        let run = bed.kvctl_with(line, Vec::new(), 0);
        assert!(run.exits(exit).stderr.contains(expected), "{line}: {run}");
        assert_eq!(bed.proxy.calls().len(), 0, "{line} asks nobody");
    };
    check(up, 1, "Terraform was not found in the search path");
    check(&format!("{up} --terraform /nowhere/terraform"), 2, "not found at /nowhere/terraform");
    check(&format!("{up} --terraform {}", old.display()), 1, "is Terraform 1.9.8, 1.11 or newer is needed");
    check(&format!("terraform plan --terraform {}", other.display()), 1, "it does not report its version");
    check("cluster up --provider local --engine terraform", 2, "for clusters in AWS");
}
