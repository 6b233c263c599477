//! The desired resources, completed with the account and the daemon's binary from the snapshot.
//!
//! `cluster.yaml` does not name a build of the daemon. User data is therefore compared only if the snapshot shows both
//! the binary and the account; saved snapshots hide the account.

use infra::desired::{self, DesiredInputs};
use infra::network::Network;
use infra::observed::ObservedCluster;
use infra::resource::{DesiredResource, Kind, ROLE_TAG, Spec};
use infra::user_data::scripts;
use infra::verify::snapshot::Snapshot;

/// The placeholder for an unknown or masked account id, which bucket names and policies contain.
const NO_ACCOUNT: &str = "000000000000";

/// Returns the desired resources in a form that is comparable with `snapshot`. `recorded_account` is used if
/// neither the snapshot nor the specification names the account.
pub(super) fn resources_for_snapshot(
    network: &Network,
    recorded_account: Option<&str>,
    snapshot: &Snapshot,
) -> Vec<DesiredResource> {
    let configured_account = || network.draft().account.clone().or_else(|| recorded_account.map(str::to_owned));
    let account = snapshot.account().or_else(configured_account);
    let account = account.unwrap_or_else(|| NO_ACCOUNT.to_owned());
    let binary = snapshot.artifact_sha256();
    let has_account = account != NO_ACCOUNT;
    let has_binary = binary.is_some();
    let inputs = DesiredInputs { account, artifact_sha256: binary.unwrap_or_default() };

    let mut desired = desired::resources(network, &inputs);
    // Alarms that kvctl introduced after the cluster was deployed do not count as missing.
    desired::accept_earlier_alarms(&mut desired, snapshot.observed.found.iter().map(|found| &found.spec));

    let has_same_boot_script = has_current_boot_script(&snapshot.observed);
    // The S3 keys of the support files (scripts and kvctl) depend on the release, and the daemon's key on its binary.
    // An object whose key is unknown cannot be expected.
    desired.retain(|resource| match &resource.spec {
        Spec::Object(object) if object.is_support_file() => has_same_boot_script,
        Spec::Object(_) => has_binary,
        _ => true,
    });
    let can_predict_user_data = has_account && has_binary && has_same_boot_script;
    if !can_predict_user_data {
        ignore_user_data(&mut desired, &snapshot.observed);
    }

    desired
}

/// Whether the cluster's S3 objects include this release's boot script, whose path contains its digest. Another release
/// of kvctl may have deployed the cluster, with another script and thus other user data.
fn has_current_boot_script(observed: &ObservedCluster) -> bool {
    let digest = scripts::BOOT.sha256();
    observed.of(Kind::Object).any(|found| matches!(&found.spec, Spec::Object(object) if object.path.contains(&digest)))
}

/// Returns the desired resources of a cluster that was not observed.
pub(super) fn resources_without_snapshot(network: &Network) -> Vec<DesiredResource> {
    desired::resources(network, &DesiredInputs { account: NO_ACCOUNT.to_owned(), artifact_sha256: String::new() })
}

/// Copies the digest of each deployed instance's user data into `desired`, so that the comparison finds no difference.
fn ignore_user_data(desired: &mut [DesiredResource], observed: &ObservedCluster) {
    for resource in desired {
        let role = &resource.key.role;
        let Spec::Instance(instance) = &mut resource.spec else { continue };
        let with_same_role = observed.of(Kind::Instance).find(|found| found.tags.get(ROLE_TAG) == Some(role));
        if let Some(Spec::Instance(deployed)) = with_same_role.map(|found| &found.spec) {
            instance.user_data_digest.clone_from(&deployed.user_data_digest);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use infra::network::NetworkSpec;
    use infra::observed::{ObservedResource, ResourceStatus};
    use infra::verify::snapshot::{FORMAT, SnapshotSource, Surroundings};

    use super::*;

    const ACCOUNT: &str = "123456789012";

    /// Returns a snapshot of a cluster created with this binary digest, with or without the binary's S3 object.
    fn snapshot_of(network: &Network, binary: &str, artifact: bool) -> Snapshot {
        let inputs = DesiredInputs { account: ACCOUNT.to_owned(), artifact_sha256: binary.to_owned() };
        let mut resources = desired::resources(network, &inputs);
        resources.retain(|one| artifact || one.key.kind != Kind::Object);
        let found = resources.into_iter().map(|one| ObservedResource {
            id: one.key.to_string(),
            name: String::new(),
            tags: BTreeMap::from([(ROLE_TAG.to_owned(), one.key.role)]),
            spec: one.spec,
            condition: ResourceStatus::Ready,
        });
        let observed = ObservedCluster { found: found.collect(), ..ObservedCluster::default() };
        let source = SnapshotSource::Live { account: ACCOUNT.to_owned(), region: "us-east-1".to_owned() };
        let surroundings = Surroundings::default();
        Snapshot { format: FORMAT, source, taken: String::new(), calls: 0, observed, surroundings }
    }

    #[test]
    fn user_data_is_compared_against_the_deployed_binary() {
        let network = Network::parse(NetworkSpec::default()).expect("the default");
        let binary = "ab".repeat(32);
        for (artifact, hidden) in [(true, false), (false, false), (true, true)] {
            let mut snapshot = snapshot_of(&network, &binary, artifact);
            if let (true, SnapshotSource::Live { account, .. }) = (hidden, &mut snapshot.source) {
                NO_ACCOUNT.clone_into(account);
            }
            let desired = resources_for_snapshot(&network, None, &snapshot);
            let digests = |resources: Vec<&Spec>| -> Vec<String> {
                let digest = |spec: &Spec| match spec {
                    Spec::Instance(instance) => Some(instance.user_data_digest.clone()),
                    _ => None,
                };
                resources.into_iter().filter_map(digest).collect()
            };
            let found = digests(snapshot.observed.found.iter().map(|one| &one.spec).collect());
            assert_eq!(
                digests(desired.iter().map(|one| &one.spec).collect()),
                found,
                "artifact {artifact}, hidden {hidden}"
            );
            assert_eq!(found.len(), network.nodes().len());
            assert_eq!(desired.iter().any(|one| one.key.kind == Kind::Object), artifact);
        }
    }
}
