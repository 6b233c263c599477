//! The resources of the nodes' scheduled jobs: the backup bucket, the script, kvctl and Prometheus.
//!
//! The files are added separately, because only commands that deploy have a kvctl for the instances at hand.

use super::list::ResourceList;
use super::services::artifact_object;
use crate::network::Network;
use crate::resource::{Bucket, DesiredResource, Object, ResourceKey, Spec};
use crate::user_data::scripts::{self, JobDigests};

/// The name of the inline policy that lets the nodes write backups.
pub const BACKUP_POLICY: &str = "write-backups";

pub(super) fn add_backup_bucket(list: &mut ResourceList<'_>) {
    let network = list.network;
    if network.has_backups() {
        let bucket =
            Bucket { versioned: true, encrypted: true, private: true, backup_days: Some(network.backup_days()) };
        list.add(Bucket::BACKUPS_ROLE, network.backup_bucket(&list.inputs.account), Spec::Bucket(bucket), Vec::new());
    }
}

/// Adds the jobs' files to `resources`, and makes new instances install them.
///
/// The digest of the user data stays the same: running instances get the jobs by a remote command, so they do not
/// differ from new ones.
pub fn add_job_files(resources: &mut Vec<DesiredResource>, network: &Network, account: &str, digests: &JobDigests) {
    if !network.has_jobs() {
        return;
    }
    let mut files = vec![artifact_object(scripts::JOBS.name, &scripts::JOBS.sha256())];
    if network.has_backups() {
        files.push(artifact_object("kvctl", &digests.kvctl));
    }
    if network.has_prometheus() {
        files.push(artifact_object("prometheus", &digests.prometheus));
        files.push(artifact_object(scripts::RULES.name, &scripts::RULES.sha256()));
    }

    let needs: Vec<ResourceKey> = files.iter().map(|file| file.key.clone()).collect();
    for resource in resources.iter_mut() {
        if let Spec::Instance(instance) = &mut resource.spec {
            instance.user_data = scripts::user_data_with_jobs(&instance.user_data, network, account, digests);
            resource.needs.extend_from_slice(&needs);
        }
    }
    resources.extend(files);
}

/// Whether [`add_job_files`] adds this kind of resource, which a snapshot does not record.
#[must_use]
pub fn is_job_file(spec: &Spec) -> bool {
    let names = [scripts::JOBS.name, "kvctl", "prometheus", scripts::RULES.name];
    matches!(spec, Spec::Object(file) if names.iter().any(|name| file.path == Object::file_path(&file.sha256, name)))
}
