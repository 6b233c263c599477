//! What nodes in AWS log, read by the agents on their instances.
//!
//! Lines are put in order and shown by `commands::logs`; here they are only fetched.

use infra::topology::NodeName;

use super::failure::{self, Stage};
use super::target::Target;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::provider::aws::instances::InstanceList;
use crate::session::Session;

/// The end of what some nodes logged, so many lines of each; and what is wrong with the others.
///
/// # Errors
/// AWS cannot be asked. Nothing was changed.
pub(in crate::commands) async fn journals(
    session: &Session,
    target: &Target,
    nodes: &[NodeName],
    lines: usize,
) -> Result<(Vec<(NodeName, String)>, Option<CommandError>), CommandError> {
    let connected = target.connect_without_program(session).await?;
    let haste = session.settings.aws.haste;
    let instances = InstanceList::find(&connected.cloud, &target.network, &connected.desired, haste).await;
    let instances = instances.map_err(|failure| failure::of_call(&failure, &target.network, Stage::Untouched))?;
    let (mut reported, mut silent) = (Vec::new(), Vec::new());
    for (node, text) in instances.journals(nodes, lines).await {
        match text {
            Ok(text) => reported.push((node, text)),
            Err(why) => silent.push((node, why)),
        }
    }
    let error = (!silent.is_empty()).then(|| failure::of_silent(Exit::Undetermined, &silent));
    Ok((reported, error))
}
