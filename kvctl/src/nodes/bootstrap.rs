//! Turns started daemons into a serving cluster.
//!
//! The steps are: every node responds, sees all others, the ring is formed, every node is ready, and a quorum write and
//! read succeeds through each. Every wait has a deadline and reports what it waits for. If a daemon exits, the wait
//! fails with the tail of its log. All steps are idempotent, including forming the ring.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use infra::processes::ProcessHealth;
use infra::topology::{NodeName, Topology};
use kvclient::Client;
use kvnode_api::types::{
    BootstrapRequest, BootstrapResponse, Condition, ConditionKind, HealthDocument, NodeDocument, NodeState,
};
use kvnode_runtime::clock;

use super::clients::{NodeClients, probe_health};
use super::daemon;
use super::daemon::StartedNode;
use super::names::format_nodes;
use super::probe;
use super::report::{is_disk_full, state_name};

const POLL: Duration = Duration::from_millis(25);

/// How often a wait for readiness checks for conditions that need an operator.
const BLOCKER_POLL: Duration = Duration::from_secs(1);

/// The remedy once full disks have stopped the writes. A roll then refuses to restart any of their nodes.
pub(crate) const LOWER_FLOOR_ADVICE: &str = "or lower disk-floor in node_settings, and restart all nodes: kvctl cluster down; then kvctl cluster up -f cluster.yaml";

fn describe_disks(nodes: &[NodeName]) -> String {
    if let [node] = nodes { format!("disk of {node} is") } else { format!("disks of {} are", format_nodes(nodes)) }
}

/// The cluster did not start serving. Started nodes keep running, and a retry resumes.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A daemon exited.
    #[error(transparent)]
    Launch(#[from] daemon::Error),
    #[error("timed out after {} s; still waiting: {awaited}", limit.as_secs())]
    TimedOut {
        /// The condition that was still unmet.
        awaited: String,
        limit: Duration,
    },
    /// A node cannot become ready until an operator frees disk space.
    #[error("the disk of {node} is full, so it refuses writes")]
    DiskFull { node: NodeName },
    /// Like `DiskFull`, for so many nodes that none of them may restart.
    #[error("the {} full, so writes are refused", describe_disks(nodes))]
    DisksFull { nodes: Vec<NodeName> },
    /// A node cannot become ready until an operator acts.
    #[error("{}: {}", condition.summary, condition.cause)]
    Blocked {
        /// The health condition that blocks the node, with its advice.
        condition: Box<Condition>,
    },
    #[error("the ring was not formed")]
    NotFormed { source: Box<kvclient::Error> },
    /// A probe read a different value than was written.
    #[error(transparent)]
    WrongRead(#[from] probe::QuorumProbeError),
    /// Running nodes have lost their files. They are not restarted, because that would destroy their copy of the data.
    #[error("the data files of {} are gone; such a node refuses writes, and can be read until it stops", nodes.join(", "))]
    FilesLost { nodes: Vec<String> },
}

/// Why a wait for readiness has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReadinessOutcome {
    Ready,
    /// A node is copying its lost data, and makes progress.
    Rebuilding,
}

fn is_up(state: NodeState) -> bool {
    matches!(state, NodeState::Alive | NodeState::Draining)
}

/// Whether a request to form the ring can never succeed. Missing agreement or unseen nodes are worth a retry.
fn is_permanent_rejection(error: &kvclient::Error) -> bool {
    error.problem().is_some_and(|problem| (400..409).contains(&problem.status))
}

/// Whether a node is copying its lost data, and makes progress.
fn is_rebuilding(health: &HealthDocument) -> bool {
    health.transfers.iter().any(|transfer| transfer.rebuild && transfer.done.is_some() && !transfer.stalled)
}

/// Returns the cluster's health, as seen by the node with the newest ring.
async fn fetch_health(clients: &NodeClients) -> Option<HealthDocument> {
    let assessed = join_all(clients.all().map(|(_, client)| client.health())).await;
    assessed.into_iter().flatten().max_by_key(|health| health.epoch)
}

/// Fails if a running node has lost its files. Such a node can still be ready, if the others are failing too.
pub(crate) async fn refuse_lost_files(clients: &NodeClients) -> Result<(), Error> {
    fetch_health(clients).await.and_then(|health| find_lost_files(&health.conditions)).map_or(Ok(()), Err)
}

/// Returns an error that names the nodes whose data files are gone, if there are any.
fn find_lost_files(conditions: &[Condition]) -> Option<Error> {
    // `StoreFailing` also covers temporary failures, so lost files are recognised by the text of the summary.
    let nodes: Vec<String> = conditions
        .iter()
        .filter(|condition| {
            condition.kind == ConditionKind::StoreFailing && condition.summary.starts_with("the data files of ")
        })
        .filter_map(|condition| condition.node.clone())
        .collect();
    if nodes.is_empty() { None } else { Some(Error::FilesLost { nodes }) }
}

/// Returns what keeps a node from becoming ready and will not clear by itself. All nodes must be running.
fn find_readiness_blocker(conditions: &[Condition]) -> Option<Error> {
    if let Some(error) = find_lost_files(conditions) {
        return Some(error);
    }

    let has_lost_data = |subject: &Condition| {
        conditions.iter().any(|other| other.kind == ConditionKind::DataLost && other.node == subject.node)
    };
    let blocks = |condition: &&Condition| match condition.kind {
        ConditionKind::Draining | ConditionKind::Stalled => true,
        // If the advice has no command, the other nodes recover the data automatically.
        ConditionKind::DataLost => !condition.advice.commands.is_empty(),
        // A node that has lost its data is rebuilt only in its original zone.
        ConditionKind::WrongZone => has_lost_data(condition),
        _ => false,
    };
    conditions.iter().find(blocks).map(|condition| Error::Blocked { condition: Box::new(condition.clone()) })
}

/// Returns the result that ends a wait for readiness early, or `None` if the wait continues.
fn blocked_or_rebuilding(health: &HealthDocument) -> Option<Result<ReadinessOutcome, Error>> {
    match find_readiness_blocker(&health.conditions) {
        Some(blocker) => Some(Err(blocker)),
        None if is_rebuilding(health) => Some(Ok(ReadinessOutcome::Rebuilding)),
        None => None,
    }
}

fn find_failing_store(conditions: Vec<Condition>) -> Option<Condition> {
    conditions.into_iter().find(|condition| condition.kind == ConditionKind::StoreFailing)
}

/// Checks that `view`, the member list of `viewer`, shows the node `name` as up and connected.
fn check_sees(viewer: &NodeName, view: &[NodeDocument], name: &NodeName) -> Result<(), String> {
    // A name can have several entries, because a node that left may have rejoined under another id.
    let entries: Vec<_> = view.iter().filter(|member| member.name == name.as_str()).collect();
    if !entries.iter().any(|member| is_up(member.state)) {
        let state = entries.first().map_or("unknown", |member| state_name(member.state));
        return Err(format!("{viewer} sees {name} as {state}"));
    }
    if !entries.iter().any(|member| member.connected) {
        return Err(format!("{viewer} has no connection to {name}"));
    }
    Ok(())
}

/// Describes the first node that is not ready, if any. Fails if its disk is full, because waiting will not help.
async fn first_unready_node(clients: &NodeClients) -> Result<Option<String>, Error> {
    let probes = clients.all().map(|(name, client)| async move { (name, probe_health(client).await) });
    let healths = join_all(probes).await;
    let is_full = |health: &ProcessHealth| matches!(health, ProcessHealth::NotReady { why } if is_disk_full(why));
    let full: Vec<NodeName> =
        healths.iter().filter(|(_, health)| is_full(health)).map(|(name, _)| (*name).clone()).collect();

    for (name, health) in healths {
        match health {
            ProcessHealth::Ready => {}
            _ if is_full(&health) => {
                let stops_writes = fetch_health(clients).await.is_some_and(|health| health.availability.unwritable > 0);
                return Err(if stops_writes {
                    Error::DisksFull { nodes: full }
                } else {
                    Error::DiskFull { node: name.clone() }
                });
            }
            ProcessHealth::Silent => return Ok(Some(format!("{name} does not answer"))),
            ProcessHealth::NotReady { why } | ProcessHealth::Failing { why } => {
                return Ok(Some(format!("{name} is not ready: {why}")));
            }
        }
    }
    Ok(None)
}

/// Displays the condition that the bootstrap is waiting for.
pub(crate) trait WaitProgress {
    /// Called on every poll with the condition that does not hold yet.
    fn waiting(&self, what: &str);
}

/// The deadline and progress output that all bootstrap steps share.
pub(crate) struct BootstrapWait<'a, W> {
    /// The daemons started by this run. The wait fails if one exits.
    pub started: &'a mut [StartedNode],
    pub deadline: Instant,
    /// The total timeout, for messages.
    pub limit: Duration,
    /// Receives progress updates.
    pub task: &'a W,
}

impl<W: WaitProgress> BootstrapWait<'_, W> {
    /// Polls `observe` until it returns `Ok`. Its `Err` describes the unmet condition.
    async fn until<T>(&mut self, mut observe: impl AsyncFnMut() -> Result<T, String>) -> Result<T, Error> {
        loop {
            let awaited = match observe().await {
                Ok(done) => return Ok(done),
                Err(awaited) => awaited,
            };
            for started in self.started.iter_mut() {
                started.check()?;
            }
            if clock::monotonic_now() >= self.deadline {
                return Err(Error::TimedOut { awaited, limit: self.limit });
            }
            self.task.waiting(&awaited);
            clock::sleep(POLL).await;
        }
    }

    /// Waits until a node's liveness probe passes.
    ///
    /// # Errors
    /// See [`Error`].
    pub(crate) async fn answers(&mut self, node: &NodeName, client: &Client) -> Result<(), Error> {
        self.until(async || match client.livez().await {
            Ok(probe) if probe.ok => Ok(()),
            Ok(probe) => Err(format!("{node} says: {}", probe.text.trim())),
            Err(_) => Err(format!("{node} does not answer yet")),
        })
        .await
    }

    /// Waits until every node sees every other alive and is connected to it.
    ///
    /// # Errors
    /// See [`Error`].
    pub(crate) async fn all_see_all(&mut self, clients: &NodeClients) -> Result<(), Error> {
        self.until(async || {
            let views = join_all(clients.all().map(|(name, client)| async move { (name, client.nodes().await) })).await;
            for (viewer, view) in views {
                let view = view.map_err(|error| format!("{viewer} did not return its member list: {error}"))?;
                for (name, _) in clients.all() {
                    check_sees(viewer, &view, name)?;
                }
            }
            Ok(())
        })
        .await
    }

    /// Forms the ring, unless it already exists.
    ///
    /// # Errors
    /// See [`Error`]. An existing ring with different nodes is never changed.
    pub(crate) async fn form_ring(
        &mut self,
        topology: &Topology,
        clients: &NodeClients,
        is_closed: bool,
    ) -> Result<BootstrapResponse, Error> {
        let spec = topology.draft();
        let names = topology.nodes().iter().map(|node| node.name.to_string()).collect();
        let request = BootstrapRequest { nodes: names, replicas: spec.replicas, partitions: spec.partitions };

        let answer = self
            .until(async || {
                let Some((_, client)) = clients.all().next() else { return Err("there is no node".to_owned()) };
                let client = if is_closed { &client.restoring() } else { client };
                match client.bootstrap(&request).await {
                    Err(error) if !is_permanent_rejection(&error) => {
                        Err(format!("the ring is not formed yet: {error}"))
                    }
                    // Both a success and a permanent rejection end the retries.
                    answer => Ok(answer),
                }
            })
            .await?;
        answer.map_err(|source| Error::NotFormed { source: Box::new(source) })
    }

    /// Waits until every node is ready. Also returns while a rebuild is advancing, so that the caller can allow more
    /// time.
    pub(crate) async fn ready_or_rebuilding(&mut self, clients: &NodeClients) -> Result<ReadinessOutcome, Error> {
        // The first health check is delayed. Otherwise a caller that loops during a rebuild would never time out.
        let mut last_health_check = clock::monotonic_now();
        let mut failing_store = None;

        // `until` retries on `Err`, so a final result is wrapped in `Ok` even if it is a failure.
        let stop_with = |result: Result<ReadinessOutcome, Error>| Ok(result);
        let keep_waiting = |reason: String| Err(reason);
        let outcome = self
            .until(async || {
                if last_health_check.elapsed() >= BLOCKER_POLL {
                    if let Some(health) = fetch_health(clients).await {
                        if let Some(result) = blocked_or_rebuilding(&health) {
                            return stop_with(result);
                        }
                        failing_store = find_failing_store(health.conditions);
                    }
                    last_health_check = clock::monotonic_now();
                }

                match first_unready_node(clients).await {
                    Ok(None) => stop_with(Ok(ReadinessOutcome::Ready)),
                    Ok(Some(reason)) => keep_waiting(reason),
                    Err(error) => stop_with(Err(error)),
                }
            })
            .await;

        // A failing store may recover, so it does not end the wait. After a timeout, it is reported as the cause.
        match (outcome, failing_store) {
            (Err(Error::TimedOut { .. }), Some(condition)) => Err(Error::Blocked { condition: Box::new(condition) }),
            (outcome, _) => outcome?,
        }
    }

    /// Writes, reads and deletes a key with a quorum through each node.
    ///
    /// # Errors
    /// See [`Error`].
    pub(crate) async fn probe(&mut self, clients: &NodeClients) -> Result<(), Error> {
        let nodes: Vec<_> = clients.all().collect();
        // `until` retries on `Err`. A wrong read is passed out as `Ok` instead, because a retry could hide it.
        let wrong_read = self
            .until(async || match probe::write_and_read(&nodes).await {
                Ok(()) => Ok(None),
                Err(wrong_read @ probe::QuorumProbeError::WrongRead { .. }) => Ok(Some(wrong_read)),
                Err(refused) => Err(refused.to_string()),
            })
            .await?;
        match wrong_read {
            Some(error) => Err(error.into()),
            None => Ok(()),
        }
    }
}
