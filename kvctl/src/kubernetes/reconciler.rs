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

/// Keeps the token file in step with the tokens' Secrets, and makes the kubelets deliver it promptly.
async fn follow_tokens(session: &Session, api: &KubernetesApi<'_>) {
    let mut writer = TokenFileWriter::default();
    let mut annotated_fingerprint = None;
    repeat_until_done(session, async || {
        let previous_fingerprint = writer.written.as_deref().map(token_fingerprint);
        let refreshed = writer.refresh(api).await;

        // Changing a pod's annotation makes the kubelet update its files at once, instead of within about a minute. The
        // annotation follows one iteration after the write, so that the kubelet's cache has the new Secret by then.
        if annotated_fingerprint != previous_fingerprint {
            api.patch_node_pods(json!({"annotations": {"kvstore/tokens": previous_fingerprint}})).await?;
            annotated_fingerprint = previous_fingerprint;
        }

        // The error is returned only now, so that one unusable Secret does not delay the other tokens.
        refreshed?;
        let current = token_fingerprint(writer.written.as_deref().unwrap_or_default());
        Ok(Outcome::Advanced(format!("the token file {current} matches the Secrets")))
    })
    .await;
}

/// Takes one step towards starting the cluster, and is done for good once the cluster serves. If it acted in a later
/// outage, it could recreate healthy pods from the template of a failed upgrade.
async fn start_cluster(api: &KubernetesApi<'_>) -> Result<Outcome, CommandError> {
    // `list_pods` needs the StatefulSets only to mark outdated pods, and only readiness matters here.
    let no_stateful_sets = &[];
    let is_serving = observe::list_pods(api, no_stateful_sets).await?.iter().any(|pod| pod.is_ready);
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
