//! The chart's Deployment, which does what cannot wait for a hook.
//!
//! A token's Secret may change without any Helm command. And `helm --wait` starts the rollout Job only after the whole
//! release is ready, which an application is not while its store is down. The reconciler never evicts a pod or moves data.

use std::time::Duration;

use kvnode_api::credentials::token_fingerprint;
use kvnode_runtime::clock;
use serde_json::json;

use super::api::KubernetesApi;
use super::jobs::{Outcome, StepExecutor, describe_failure};
use super::observe::{self, NodeConnector};
use super::release::Release;
use super::token_file::TokenFileWriter;
use super::{record, steps};
use crate::error::CommandError;
use crate::session::Session;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Runs until the pod is stopped. The loops are separate, so that a hung node delays no token.
pub(crate) async fn run(session: &Session, release: &Release) -> Result<(), CommandError> {
    let api = KubernetesApi::from_pod(release)?;
    tokio::join!(follow_tokens(session, &api), repeat_until_done(session, async || start_cluster(&api).await));
    Ok(())
}

async fn follow_tokens(session: &Session, api: &KubernetesApi<'_>) {
    let mut writer = TokenFileWriter::default();
    let mut announced = None;
    repeat_until_done(session, async || {
        let delivered = writer.written.as_deref().map(token_fingerprint);
        let refreshed = writer.refresh(api).await;
        // A kubelet updates a pod's files when the pod changes, and otherwise about once a minute. The annotation is one
        // iteration behind the Secret, so that the kubelet's cache already has that.
        if announced != delivered {
            api.patch_node_pods(json!({"annotations": {"kvstore/tokens": delivered}})).await?;
            announced = delivered;
        }
        refreshed?;
        let current = token_fingerprint(writer.written.as_deref().unwrap_or_default());
        Ok(Outcome::Advanced(format!("the token file {current} matches the Secrets")))
    })
    .await;
}

/// Ends once the cluster serves. In a later outage, it could give healthy pods the template of a failed upgrade.
async fn start_cluster(api: &KubernetesApi<'_>) -> Result<Outcome, CommandError> {
    let is_serving = observe::list_pods(api, &[]).await?.iter().any(|pod| pod.is_ready);
    if is_serving && record::load(api).await?.ring.is_some() {
        return Ok(Outcome::Done);
    }
    let nodes = NodeConnector::load(api).await?;
    let observed = observe::observe(api, &nodes).await?;
    StepExecutor::new(api).execute(steps::next_startup_step(api.release, &observed)?, &nodes, &observed).await
}

/// Logs each new outcome. It retries every failure, and leaves it to the rollout Job to fail the release.
async fn repeat_until_done(session: &Session, mut iterate: impl AsyncFnMut() -> Result<Outcome, CommandError>) {
    let mut logged = String::new();
    loop {
        let line = match iterate().await {
            Ok(Outcome::Done) => return,
            Ok(Outcome::Advanced(line)) => line,
            Ok(Outcome::Waiting(reason)) => format!("waiting: {reason}"),
            Err(error) => describe_failure(&error),
        };
        if line != logged {
            session.ui.note(&line);
            logged = line;
        }
        clock::sleep(POLL_INTERVAL).await;
    }
}
