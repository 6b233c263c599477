//! Each engine refuses a cluster that the other manages, and explains how to adopt it.

use super::kit::{DOWN, TerraformTestBed, UP};
use crate::harness;

#[test]
#[ignore = "deep: terraform"]
fn terraform_engine_refuses_sdk_cluster() {
    let Some(lab) = TerraformTestBed::start() else { return };
    lab.kvctl(harness::UP).exits(0);
    let before = lab.bed.inventory();
    for line in [UP, DOWN, "cluster plan --engine terraform", "terraform apply --yes", "terraform destroy --yes"] {
        let run = lab.kvctl(line);
        run.exits(13);
        assert!(
            run.stderr.contains("managed by kvctl") && run.stderr.contains("kvctl cluster adopt --engine terraform"),
            "{run}"
        );
        assert!(lab.bed.proxy.changes().is_empty(), "{line}: {run}");
    }
    assert_eq!(lab.bed.inventory(), before);
    // The context remembers the engine here too.
    lab.kvctl("cluster down --yes --delete-data").exits(0);
    lab.bed.inventory().assert_lines(&[], &"the engine that made it removes it");
}

/// Checks that the SDK engine refuses Terraform's running cluster, and then deletes that from another machine.
pub(super) fn check_sdk_refusal_and_delete(lab: &TerraformTestBed) {
    let before = lab.bed.inventory();
    let elsewhere = format!("{} --engine sdk", harness::DOWN);
    for line in [
        "cluster up --engine sdk --yes",
        "cluster plan --engine sdk",
        "cluster down --engine sdk --yes --delete-data",
        &elsewhere,
    ] {
        let advice = if line == elsewhere {
            // On another machine, kvctl has no current cluster.
            lab.bed.delete_state();
            "kvctl cluster adopt kvstore-dev --engine sdk"
        } else {
            "kvctl cluster adopt --engine sdk"
        };
        let run = lab.kvctl(line);
        run.exits(13);
        let reported = format!("{}{}", run.stdout, run.stderr);
        assert!(reported.contains("managed by terraform"), "{line}: {run}");
        assert!(reported.contains(advice), "{line}: {run}");
        assert!(lab.bed.proxy.changes().is_empty(), "{line}: {run}");
    }
    assert_eq!(lab.bed.inventory(), before);
    // `down` works without the secrets in the state directory, which only `up` needs.
    let run = lab.kvctl(DOWN);
    run.exits(0);
    lab.inventory().assert_lines(&[], &run);
}
