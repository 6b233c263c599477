//! Observes a cluster repeatedly for `kvctl top`: its health, its ring, and the rates between two observations.
//!
//! It keeps asking while no node responds, and ends when `q` is pressed on a terminal.

use std::time::Duration;

use kvclient::{Client, Error};
use kvnode_api::types::EpochDocument;
use kvnode_runtime::clock;

use super::endpoints::EndpointTracker;
use super::status::ClusterAssessment;
use super::traffic::{CounterSample, RequestRates, sample};
use super::{render, survey};
use crate::error::CommandError;
use crate::session::Session;
use crate::ui::keyboard::Keyboard;

/// Timeout per node. A hung node must not delay the others for long.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum delay before the first frame, whatever the interval.
const FIRST_FRAME_DELAY: Duration = Duration::from_secs(1);
/// The minimum interval. A shorter one would mostly measure the polling itself.
const MIN_INTERVAL: Duration = Duration::from_millis(100);
/// The number of ring epochs that `kvctl top` shows.
const SHOWN_EPOCHS: usize = 3;

/// Options of `kvctl top`.
pub(crate) struct TopOptions {
    pub(crate) interval: Duration,
    /// The number of observations before exiting. `None` means unlimited.
    pub(crate) count: Option<u64>,
}

/// One observation of the cluster, shown as one frame of `kvctl top`.
pub(crate) struct TopFrame {
    pub(crate) assessment: ClusterAssessment,
    /// The total over all nodes. `None` until a node has been sampled twice.
    pub(crate) rates: Option<RequestRates>,
    /// Each node's request rates, in the order of the assessment's rows.
    pub(crate) node_rates: Vec<Option<RequestRates>>,
    /// A picture of the ring, and its last epochs, newest first. Not fetched for JSON output.
    pub(crate) ring: Option<(String, Vec<EpochDocument>)>,
}

/// Receives each observation, or the name of the cluster and why no node responded.
pub(crate) type FrameSink<'a> = &'a dyn Fn(Result<TopFrame, (&str, Error)>) -> Result<(), CommandError>;

/// Sends frames to `sink` until the requested count is reached or the user quits.
///
/// # Errors
/// The cluster is unknown, its nodes cannot be queried from this machine, or none responds the first time.
pub(crate) async fn run(session: &Session, options: &TopOptions, sink: FrameSink<'_>) -> Result<(), CommandError> {
    let keyboard = if session.is_machine_readable() { None } else { Keyboard::open() };
    let quit = async {
        match &keyboard {
            Some(keyboard) => keyboard.quit().await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        result = observe(session, options, sink) => result,
        () = quit => Ok(()),
    }
}

/// Sends `sink` one frame per interval, or the error if no node responds.
async fn observe(session: &Session, options: &TopOptions, sink: FrameSink<'_>) -> Result<(), CommandError> {
    // The client is unused: the call refuses a cluster of which only the load balancer can be reached.
    session.client_of_nodes(REQUEST_TIMEOUT, "`kvctl top`")?;
    let (_, context) = session.context()?;
    let cluster = context.cluster.clone();
    let interval = options.interval.max(MIN_INTERVAL);
    let endpoints = EndpointTracker::new(session, context, REQUEST_TIMEOUT)?;

    // A rate needs two samples, so one is taken before the first frame.
    let mut before = sample(&survey(&endpoints.client()).await?.views).await;
    let mut next_frame_at = before.at + interval.min(FIRST_FRAME_DELAY);
    for _ in 0..options.count.unwrap_or(u64::MAX) {
        clock::sleep_until(next_frame_at).await;
        next_frame_at = clock::monotonic_now() + interval;

        let survey = match survey(&endpoints.client()).await {
            Ok(survey) => survey,
            Err(error) => {
                sink(Err((&cluster, error)))?;
                continue;
            }
        };
        endpoints.follow(&survey.health);

        let after = sample(&survey.views).await;
        let assessment = ClusterAssessment::from_api(&cluster, survey).await;
        sink(Ok(build_frame(session, assessment, &before, &after).await))?;
        before = after;
    }

    Ok(())
}

/// Adds the rates between two samples to `assessment`, and a picture of the ring unless the output is JSON.
async fn build_frame(
    session: &Session,
    assessment: ClusterAssessment,
    before: &CounterSample,
    after: &CounterSample,
) -> TopFrame {
    let ring = match assessment.views.first() {
        Some(best) if !session.is_machine_readable() => fetch_ring_overview(&best.client).await,
        _ => None,
    };

    let node_rates = assessment.rows.iter().map(|row| after.node_rates(&row.name, before)).collect();
    TopFrame { assessment, rates: after.total_rates(before), node_rates, ring }
}

async fn fetch_ring_overview(client: &Client) -> Option<(String, Vec<EpochDocument>)> {
    let picture = render::ring_summary(&client.ring().await.ok()?, &client.partitions().await.ok()?);
    let epochs = client.ring_history().await.ok()?;
    Some((picture, epochs.into_iter().rev().take(SHOWN_EPOCHS).collect()))
}
