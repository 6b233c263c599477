//! Finds the instances of a cluster and builds the driver that rolls them, which also reads their settings.
//!
//! Nothing is changed here; `crate::roll` decides the actions.

use std::path::Path;

use infra::observed::ObservedCluster;

use crate::aws::account::connection::AwsTarget;
use crate::aws::account::daemon_record;
use crate::aws::account::failure::{self, CommandStage};
use crate::aws::control::instances;
use crate::aws::control::roll::{AwsRollDriver, AwsRollTarget};
use crate::aws::definition::{MAX_SETTINGS_BYTES, saved_spec_file};
use crate::error::CommandError;
use crate::roll::change::RollChange;
use crate::roll::settings::SettingsPlan;
use crate::session::Session;
use crate::user_file;

/// Finds the instances of a cluster in AWS.
///
/// # Errors
/// A file that `change` names cannot be read, or AWS cannot be queried. Nothing was changed.
pub(crate) async fn find_instances(
    session: &Session,
    target: &AwsTarget,
    change: &RollChange,
) -> Result<AwsRollDriver, CommandError> {
    let settings = change.config.as_deref().map(read_settings).transpose()?.unwrap_or_default();
    let connected = match &change.program {
        Some(binary) => target.connect(session, Some(binary)).await?,
        None => target.connect_without_binary(session).await?,
    };
    let roll_target = AwsRollTarget {
        cloud: connected.cloud,
        folder: target.dir.clone(),
        network: target.network.clone(),
        desired: connected.desired,
        haste: session.settings.aws.haste,
    };
    let found = AwsRollDriver::find(roll_target, change, settings).await;
    found.map_err(|failure| failure::from_call(&failure, &target.network, CommandStage::Untouched))
}

/// Previews the change of the nodes' settings. A node is taken to have the recorded ones if it has no instance yet, or
/// if this identity may not run commands on it.
pub(crate) async fn preview_settings(
    session: &Session,
    target: &AwsTarget,
    observed: &ObservedCluster,
) -> Result<SettingsPlan, CommandError> {
    let Some(declared) = &target.declared_settings else { return Ok(SettingsPlan::default()) };
    if !saved_spec_file(&target.dir).exists() {
        return Ok(SettingsPlan::initial(declared));
    }

    let recorded = daemon_record::recorded_settings(target)?.values;
    let (mut settings, is_denied) =
        find_instances(session, target, &RollChange::default()).await?.read_settings().await;
    for (node, instance) in instances::instance_ids(observed, &target.network) {
        if instance.is_none() {
            settings.insert(node, Ok(recorded.clone().into()));
        }
    }
    Ok(SettingsPlan { is_denied, ..SettingsPlan::between(&settings, declared, Some(&recorded)) })
}

fn read_settings(path: &Path) -> Result<Vec<u8>, CommandError> {
    Ok(user_file::read(path, MAX_SETTINGS_BYTES)?.into_bytes())
}
