//! The real Terraform under the policy that `kvctl aws policy` prints, enforced by the emulator, and with the
//! credentials that `cluster.yaml` names.
//!
//! `lifecycle::the_reference_network_comes_and_goes` is the short form, with the default cluster and no change.

use super::kit::Lab;
use crate::change::cluster::{Cluster, UP};
use crate::change::{LARGER, OTHER_ZONE};
use crate::commands::credentials::{PROD, signers, with_config};
use crate::commands::references::{hosted_zone, named, specify};
use crate::instances::with_addresses;

const OPTIONS: &str = "nat: single\nflow_log_days: 90\npermissions_boundary: arn:aws:iam::123456789012:policy/boundary";

#[test]
#[ignore = "deep: terraform"]
fn printed_policy_covers_up_changes_and_down() {
    let Some((_turn, bed)) = with_addresses() else { return };
    let Some(lab) = Lab::on(bed) else { return };
    lab.bed.enforce_printed_policy("");
    let cluster = Cluster::start_by("terraform", &lab.bed, |line| lab.command(line));
    let name = named("kv.example.com", &hosted_zone(&lab.bed));
    // The second change removes what the first added, replaces a node with its volume, and replaces every instance.
    for keys in [format!("{OPTIONS}\ntags: {{Team: storage}}\n{name}"), format!("{OTHER_ZONE}\n{LARGER}")] {
        cluster.desire(&keys);
        if keys.contains(&name) {
            lab.bed.enforce_printed_policy("-f cluster.yaml");
        }
        cluster.kvctl(&format!("{UP} --accept-outage"), 0);
        lab.bed.nothing_was_denied();
    }
    cluster.rests_with("a1 b1 d1");
    cluster.kvctl("cluster down --yes --delete-data", 0);
    lab.bed.nothing_was_denied();
    assert_eq!(lab.census().of("instance").len(), 0);
}

#[test]
fn a_named_profile_wins_over_keys_in_the_environment() {
    let Some(lab) = Lab::make() else { return };
    specify(&lab.bed, "profile: prod\n");
    with_config(&lab.bed, lab.command("terraform bootstrap -f cluster.yaml --yes"), PROD).exits(0);
    with_config(&lab.bed, lab.command("cluster plan -f cluster.yaml --engine terraform"), PROD).exits(10);
    assert_eq!(signers(&lab.bed), ["prod-key"]);
}
