//! The async loop that connects the apply state machine to a cloud and a clock.
//!
//! It runs the machine's operations concurrently and feeds back their results. Dropping the future cancels operations
//! in flight; their outcome is unknown until the next run observes the cloud.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};

use super::event::ApplyEvent;
use super::limits::ApplyLimits;
use super::machine::{ApplyMachine, ApplyOutcome, CloudOperation, InvalidPlan, OperationResult, StepCommand};
use super::progress::desired_resource;
use crate::plan::{Plan, StepAction, StepId};
use crate::provider::{Cloud, CloudFailure, FailureClass};

/// The time source for applying a plan.
pub trait ApplyClock: Sync {
    /// Returns the current monotonic time.
    fn now(&self) -> Duration;

    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + Send;
}

/// Settings for one run of a plan.
#[derive(Debug, Clone, Default)]
pub struct ApplyOptions {
    /// Unique per run, so that runs use different client tokens.
    pub nonce: String,
    /// Constant across runs until the cluster and its data are removed; see [`ApplyMachine::with_lineage`].
    pub lineage: String,
    /// Seeds the retry jitter.
    pub seed: u64,
    /// The time on the run's clock after which no new step starts.
    pub deadline: Option<Duration>,
    pub limits: ApplyLimits,
}

/// The event that woke the loop.
enum LoopEvent {
    Completed(StepId, OperationResult),
    Cancelled,
    Woke,
}

/// Applies `plan`. When `cancel` completes, the run stops gracefully; see [`ApplyMachine::interrupt`].
///
/// # Errors
///
/// The plan is blocked or invalid. Nothing was changed.
pub async fn apply_plan<C: Cloud, K: ApplyClock>(
    cloud: &C,
    plan: &Plan,
    clock: &K,
    options: &ApplyOptions,
    cancel: impl Future<Output = ()> + Send,
    sink: &mut (dyn FnMut(ApplyEvent) + Send),
) -> Result<ApplyOutcome, InvalidPlan> {
    let machine = ApplyMachine::new(plan, &options.nonce, options.seed, options.deadline, options.limits.clone())?;
    let mut machine = machine.with_lineage(&options.lineage);
    let mut running = FuturesUnordered::new();
    let mut cancel = pin!(cancel);
    let mut cancelled = false;

    loop {
        let commands = machine.poll(clock.now());
        running.extend(commands.into_iter().map(|command| run_operation(cloud, plan, command)));
        machine.events().into_iter().for_each(&mut *sink);
        if machine.is_over() && running.is_empty() {
            return Ok(machine.into_outcome());
        }

        let time_to_next_poll = machine.wake().map(|at| at.saturating_sub(clock.now()));
        let mut timer = pin!(async {
            match time_to_next_poll {
                Some(after) => clock.sleep(after).await,
                None => std::future::pending().await,
            }
        });
        let wakeup = poll_fn(|context| {
            if let Poll::Ready(Some((step, result))) = running.poll_next_unpin(context) {
                return Poll::Ready(LoopEvent::Completed(step, result));
            }
            // The flag keeps `cancel` from being polled again after it has completed.
            if !cancelled && cancel.as_mut().poll(context).is_ready() {
                return Poll::Ready(LoopEvent::Cancelled);
            }
            timer.as_mut().poll(context).map(|()| LoopEvent::Woke)
        })
        .await;

        match wakeup {
            LoopEvent::Completed(step, result) => machine.finished(step, clock.now(), result),
            LoopEvent::Cancelled => {
                cancelled = true;
                machine.interrupt(clock.now());
            }
            LoopEvent::Woke => {}
        }
    }
}

/// Runs a step's cloud operation once, without retrying.
async fn run_operation<C: Cloud>(cloud: &C, plan: &Plan, command: StepCommand) -> (StepId, OperationResult) {
    let step = &plan.steps[command.step];
    let kind = step.kind();
    let result = match (command.operation, desired_resource(step)) {
        (CloudOperation::Create { token }, Some(desired)) => {
            OperationResult::Made(cloud.create(desired, &command.ids, &token).await)
        }
        (CloudOperation::Find, Some(desired)) => OperationResult::Found(cloud.find(desired, &command.ids).await),
        (CloudOperation::Configure { id, fresh: applies_all_settings }, Some(desired)) => {
            let changes = match &step.action {
                StepAction::Update { changes, .. } if !applies_all_settings => Some(changes.as_slice()),
                _ => None,
            };
            OperationResult::Configured(cloud.configure(&id, desired, changes, &command.ids).await)
        }
        (CloudOperation::Poll { id }, _) => OperationResult::Seen(cloud.condition(kind, &id).await),
        (CloudOperation::Delete { id }, _) => OperationResult::Deleted(cloud.delete(kind, &id).await),
        (CloudOperation::Holders { id }, _) => OperationResult::Held(cloud.holders(kind, &id).await),
        // Unreachable: the machine never requests these operations for a delete step.
        (CloudOperation::Create { .. }, None) => OperationResult::Made(Err(no_desired_state_failure())),
        (CloudOperation::Find, None) => OperationResult::Found(Err(no_desired_state_failure())),
        (CloudOperation::Configure { .. }, None) => OperationResult::Configured(Err(no_desired_state_failure())),
    };
    (command.step, result)
}

fn no_desired_state_failure() -> CloudFailure {
    CloudFailure {
        action: "apply".to_owned(),
        code: "nothing desired".to_owned(),
        message: "a deletion step has no desired state".to_owned(),
        class: FailureClass::Invalid,
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Waker};

    use super::*;
    use crate::apply::ApplyEventKind;
    use crate::desired::{DesiredInputs, resources};
    use crate::network::{Network, NetworkSpec};
    use crate::provider::fake::{CloudFaults, FakeCloud, FakeCloudState};

    /// Busy-polls `future`. The fake cloud never blocks, and its clock advances by itself.
    fn block_on<T>(future: impl Future<Output = T>) -> T {
        let mut future = pin!(future);
        loop {
            if let Poll::Ready(value) = future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                return value;
            }
        }
    }

    fn plan(cloud: &FakeCloud) -> Plan {
        let network = Network::parse(NetworkSpec::default()).expect("the default can be built");
        let inputs = DesiredInputs { account: "123456789012".to_owned(), artifact_sha256: "ab".repeat(32) };
        let desired = resources(&network, &inputs);
        let observed = block_on(cloud.observe("kvstore-dev", &desired)).expect("no faults");
        Plan::between(&desired, &observed)
    }

    #[test]
    fn applies_full_plan() {
        let cloud = FakeCloud::new(FakeCloudState::new(1, CloudFaults::reliable()));
        let first = plan(&cloud);
        let mut events = Vec::new();
        let mut sink = |event| events.push(event);
        let options = ApplyOptions { nonce: "run".to_owned(), ..ApplyOptions::default() };
        let never = std::future::pending();
        let outcome =
            block_on(apply_plan(&cloud, &first, &cloud.clock(), &options, never, &mut sink)).expect("it can be done");
        assert!(outcome.is_complete(), "{:?}", outcome.failed);
        assert!(matches!(events.last().map(|event| &event.news), Some(ApplyEventKind::Summary { failed: 0, .. })));
        let done = events.iter().filter(|event| matches!(event.news, ApplyEventKind::Done { .. })).count();
        assert_eq!(done, first.steps.len());
        assert!(plan(&cloud).steps.is_empty());
    }

    #[test]
    fn cancelled_run_reports_interruption() {
        let cloud = FakeCloud::new(FakeCloudState::new(1, CloudFaults::reliable()));
        let first = plan(&cloud);
        let options = ApplyOptions::default();
        let outcome = block_on(apply_plan(&cloud, &first, &cloud.clock(), &options, async {}, &mut |_| {}));
        let outcome = outcome.expect("it can be done");
        assert!(outcome.interrupted);
        assert!(!outcome.not_started.is_empty());
        assert!(outcome.failed.is_empty());
    }

    #[test]
    fn drive_future_is_send() {
        fn check<T: Send>(value: T) -> T {
            value
        }
        let cloud = FakeCloud::new(FakeCloudState::new(1, CloudFaults::none()));
        let (plan, clock, options) = (plan(&cloud), cloud.clock(), ApplyOptions::default());
        let mut sink = |_| {};
        let run = check(apply_plan(&cloud, &plan, &clock, &options, std::future::pending(), &mut sink));
        assert!(block_on(run).is_ok());
    }
}
