//! Observes the cluster for the dashboard, with the verdict, the advice and the unfinished work of `cluster status`.
//!
//! The nodes and the state directory are read for every request. The advice for a node that is away also depends on its
//! machine, and to ask that can take ssh or AWS many seconds. So it is fetched in the background, only while it is needed.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::{Duration, Instant};

use futures_util::future::{LocalBoxFuture, join_all};
use infra::spec::Specification;
use kvclient::Error;
use kvnode_api::types::{Condition, ConditionKind};
use kvnode_runtime::clock;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::{Notify, watch};

use crate::advice::HintCompleter;
use crate::context::ClusterContext;
use crate::error::CommandError;
use crate::lifecycle::health::endpoints::EndpointTracker;
use crate::lifecycle::health::status::ClusterAssessment;
use crate::lifecycle::health::verdict::{HealthEvaluation, StatusVerdict};
use crate::lifecycle::health::{self, EndpointView, HealthSurvey};
use crate::lifecycle::unfinished::{Operation, Unfinished, admit};
use crate::session::Session;
use crate::state::ClusterDir;
use crate::state::certificate_plan::CertificatePlan;

/// Timeout per node. The dashboard polls every two seconds, and a hung node must not delay the others for long.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The time that a request waits for the advice on a node that has just gone away.
const ADVICE_WAIT: Duration = Duration::from_millis(500);
/// The pause between two fetches of advice on the same nodes.
const ADVICE_INTERVAL: Duration = Duration::from_secs(15);

const START_ADVICE: &str = "start the nodes: kvctl cluster up";

/// The state directory of a cluster, as it is now.
pub(crate) struct ManagedState {
    pub(crate) dir: ClusterDir,
    pub(crate) specification: Specification,
    pub(crate) unfinished: Unfinished,
}

/// The provider of a cluster that this machine manages.
pub(crate) trait ClusterManager {
    /// Returns `None` if the cluster has been deleted.
    fn state(&self) -> Option<ManagedState>;

    /// Assesses the cluster as `cluster status` does.
    fn assess(&self) -> LocalBoxFuture<'_, ProviderView>;
}

/// The facts about a cluster that only its provider knows.
#[derive(Default)]
pub(crate) struct ProviderView {
    /// Whether every node was stopped on purpose.
    is_stopped: bool,
    /// The conditions whose advice depends on a node's machine.
    conditions: Vec<Condition>,
}

impl ProviderView {
    /// `assessment` is `None` if the cluster has no machines.
    pub(crate) fn of(assessment: Option<ClusterAssessment>) -> Self {
        let Some(HealthEvaluation { verdict, health, .. }) = assessment.map(|it| it.evaluation) else {
            return Self { is_stopped: true, conditions: Vec::new() };
        };
        let conditions = health.into_iter().flat_map(|health| health.conditions).filter(depends_on_machine);
        Self { is_stopped: verdict == StatusVerdict::Stopped, conditions: conditions.collect() }
    }
}

/// A node's name, and its kind of condition, with which the advice changes.
type AwayNode = (Option<String>, ConditionKind);

pub(super) struct ClusterObserver<'a> {
    /// Completes commands for another terminal, because kvctl occupies the one in which it was started.
    completer: HintCompleter,
    pub(super) name: String,
    context: ClusterContext,
    pub(super) endpoints: EndpointTracker<'a>,
    manager: Option<&'a dyn ClusterManager>,
    /// The nodes that were away at the last request, and when their advice was last asked for.
    away: Mutex<Option<(Vec<AwayNode>, Instant)>>,
    needs_advice: Notify,
    /// The provider's last assessment.
    advised: watch::Sender<ProviderView>,
}

impl<'a> ClusterObserver<'a> {
    pub(super) fn new(
        session: &'a Session,
        name: String,
        context: ClusterContext,
        manager: Option<&'a dyn ClusterManager>,
    ) -> Result<Self, CommandError> {
        let endpoints = EndpointTracker::new(session, context.clone(), REQUEST_TIMEOUT)?;
        let (away, needs_advice, advised) = Default::default();
        let completer = session.ui.caller.with_environment(session.settings.hint_environment_elsewhere());
        Ok(Self { completer, name, context, endpoints, manager, away, needs_advice, advised })
    }

    /// Fetches the cluster's health, and updates the endpoints from it.
    pub(super) async fn survey(&self) -> Result<HealthSurvey, Error> {
        let survey = health::survey(&self.endpoints.client()).await?;
        self.endpoints.follow(&survey.health);
        Ok(survey)
    }

    /// Returns the cluster's health or the reason that there is none, and under `looks` each node's view and metrics.
    pub(super) async fn observe(&self) -> Value {
        let assessment = match self.survey().await {
            Ok(survey) => ClusterAssessment::from_api(&self.name, survey).await,
            Err(error) if health::is_token_refusal(&error) => return self.describe_refusal(&error),
            Err(error) if error.problem().is_some_and(|problem| problem.status == 429) => {
                return json!({ "name": self.name, "limited": true });
            }
            Err(_) if self.manager.is_some_and(|manager| manager.state().is_none()) => {
                return json!({ "name": self.name, "ended": "deleted" });
            }
            Err(error) => ClusterAssessment::without_response(&self.name, error.to_string()).await,
        };
        // The counters are read first, so that their times do not depend on the wait for advice.
        let looks = join_all(assessment.views.iter().map(look_at)).await;
        let mut assessment = self.add_managed_state(assessment).await;

        let mut health = assessment.evaluation.health.take();
        for condition in health.iter_mut().flat_map(|health| &mut health.conditions) {
            condition.advice = assessment.usable_advice(&condition.advice);
        }
        let is_stopped = health.is_none() && assessment.is_managed && self.is_stopped().await;
        let next_steps = match &health {
            None if is_stopped => vec![START_ADVICE.to_owned()],
            None => advice_without_response(&assessment),
            Some(_) => Vec::new(),
        };
        let commands: BTreeMap<_, _> = kvnode_dashboard::COMMANDS.iter().map(|command| (command, command)).collect();
        let mut document = json!({
            "name": self.name,
            "health": health,
            "error": health.is_none().then(|| assessment.evaluation.reasons.join("; ")),
            "ended": is_stopped.then_some("stopped"),
            "advice": next_steps,
            "work": assessment.unfinished.report(),
            "commands": commands,
        });
        self.complete_commands(&mut document);
        document["looks"] = looks.into();
        document
    }

    fn describe_refusal(&self, error: &Error) -> Value {
        let file = self.context.token_file.display();
        let advice = format!("write a valid token to {file}, which the dashboard reads again by itself");
        json!({ "name": self.name, "refusal": error.problem().map(|problem| &problem.detail), "advice": [advice] })
    }

    /// Makes every kvctl command in a document refer to this cluster when it is pasted.
    fn complete_commands(&self, document: &mut Value) {
        match document {
            Value::String(text) if text.contains("kvctl ") => *text = self.completer.complete(text),
            Value::Array(items) => items.iter_mut().for_each(|item| self.complete_commands(item)),
            Value::Object(fields) => fields.values_mut().for_each(|field| self.complete_commands(field)),
            _ => {}
        }
    }

    async fn add_managed_state(&self, mut assessment: ClusterAssessment) -> ClusterAssessment {
        let Some(ManagedState { dir, specification, unfinished }) = self.manager.and_then(ClusterManager::state) else {
            return assessment;
        };
        assessment.is_managed = true;

        // Unfinished work decides the advice by itself, and may have begun since the provider was asked.
        if admit(Operation::StartNode, &unfinished).is_ok()
            && let Some(health) = &mut assessment.evaluation.health
        {
            self.advise_on_machines(&mut health.conditions).await;
        }
        let assessment = match &specification {
            Specification::Local(topology) => {
                assessment.with_certificates(&dir, &CertificatePlan::of_topology(topology)).with_lower_floor_advice()
            }
            Specification::Hosts(hosts) => {
                let plan = CertificatePlan::of_topology(hosts.topology());
                assessment.with_certificates(&dir, &plan).with_lower_floor_advice()
            }
            Specification::Aws(network) => assessment.with_certificates(&dir, &CertificatePlan::of_network(network)),
        };
        assessment.with_remedies(unfinished, |_| false)
    }

    /// Gives the conditions that depend on a node's machine the provider's advice.
    async fn advise_on_machines(&self, conditions: &mut [Condition]) {
        let mut conditions: Vec<_> = conditions.iter_mut().filter(|it| depends_on_machine(it)).collect();
        let nodes: Vec<_> = conditions.iter().map(|condition| (condition.node.clone(), condition.kind)).collect();
        self.refresh_provider_view(nodes).await;

        let is_store = |condition: &Condition| condition.kind == ConditionKind::StoreFailing;
        for condition in &mut conditions {
            let is_same = |it: &&Condition| it.node == condition.node && is_store(it) == is_store(condition);
            if let Some(advice) = self.advised.borrow().conditions.iter().find(is_same).map(|it| it.advice.clone()) {
                condition.advice = advice;
            }
        }
    }

    /// Whether the provider says that the nodes, of which none responds, were stopped on purpose.
    async fn is_stopped(&self) -> bool {
        let whole_cluster = (None, ConditionKind::NodeDown);
        self.refresh_provider_view(vec![whole_cluster]).await;
        self.advised.borrow().is_stopped
    }

    /// Has the provider asked about the `nodes` that are away, unless its last answer is recent and about the same ones.
    async fn refresh_provider_view(&self, nodes: Vec<AwayNode>) {
        let now = clock::monotonic_now();
        let is_due = |(known, at): &(Vec<_>, Instant)| *known != nodes || *at + ADVICE_INTERVAL <= now;

        if nodes.is_empty() {
            *self.away.lock() = None;
            self.advised.send_replace(ProviderView::default());
        } else if self.away.lock().as_ref().is_none_or(is_due) {
            *self.away.lock() = Some((nodes, now));
            let mut advised = self.advised.subscribe();
            self.needs_advice.notify_one();
            clock::until(now + ADVICE_WAIT, advised.changed()).await;
        }
    }

    /// Asks the provider whenever a request needs its advice.
    pub(super) async fn fetch_advice(&self) -> Infallible {
        loop {
            self.needs_advice.notified().await;
            let Some(manager) = self.manager else { continue };
            self.advised.send_replace(manager.assess().await);
        }
    }
}

fn depends_on_machine(condition: &Condition) -> bool {
    matches!(condition.kind, ConditionKind::NodeDown | ConditionKind::NodeUnreachable | ConditionKind::StoreFailing)
}

fn advice_without_response(assessment: &ClusterAssessment) -> Vec<String> {
    match &assessment.expiry_advice {
        Some(advice) => vec![advice.clone()],
        None if assessment.is_managed => {
            vec![START_ADVICE.to_owned(), "see their logs: kvctl logs".to_owned()]
        }
        None => vec!["further checks: kvctl doctor".to_owned()],
    }
}

async fn look_at(EndpointView { client, cluster }: &EndpointView) -> Value {
    json!({ "cluster": cluster, "metrics": client.metrics().await.ok() })
}
