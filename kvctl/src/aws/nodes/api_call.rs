//! Sends one request to a node's API through Run Command, which needs no tunnel.
//!
//! AWS keeps the request and the response for weeks, so neither may hold a secret. The node sees the request as coming
//! from root on its own instance.

use kvnode_api::types::{Outcome, Problem};
use serde::de::DeserializeOwned;

use crate::aws::account::connection::AwsTarget;
use crate::aws::account::failure::{self, CommandStage};
use crate::aws::control::instances::InstanceList;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;

/// A command may have about 100 kB, which includes the script and the body's base64 encoding.
const MAX_BODY_BYTES: usize = 40 * 1024;

/// Gets `path`, or posts `body` to it, and parses the response. A POST must be safe to repeat.
pub(crate) async fn call_any_node<T: DeserializeOwned>(
    session: &Session,
    target: &AwsTarget,
    path: &str,
    body: Option<Vec<u8>>,
) -> Result<T, CommandError> {
    if body.as_ref().is_some_and(|body| body.len() > MAX_BODY_BYTES) {
        return Err(CommandError::usage(format!("without a tunnel, a request may have {} KiB", MAX_BODY_BYTES / 1024))
            .hint("the request was not sent; install session-manager-plugin, and run the command again"));
    }
    let connected = target.connect_without_binary(session).await?;
    let time_scale = session.settings.aws.haste;
    let instances = InstanceList::find(&connected.cloud, &target.network, &connected.desired, time_scale).await;
    let instances =
        instances.map_err(|failure| failure::from_call(&failure, &target.network, CommandStage::Untouched))?;

    let (status, response) = match instances.call_any_node(path, body).await {
        Ok(response) => response,
        Err(failures) if failures.is_empty() => return Err(CommandError::failed("no instance is running")),
        Err(failures) => return Err(failure::from_unresponsive(Exit::Undetermined, &failures)),
    };
    let unreadable = |error| CommandError::failed(format!("the response to {path} cannot be read")).because(&error);
    if status == 200 {
        return serde_json::from_slice(&response).map_err(unreadable);
    }
    let problem: Problem = serde_json::from_slice(&response).map_err(unreadable)?;
    Err(match status {
        409 => CommandError::new(Exit::Refused, problem.detail),
        _ if problem.outcome == Outcome::Unknown => CommandError::new(Exit::Undetermined, problem.detail),
        _ => CommandError::failed(problem.detail),
    })
}
