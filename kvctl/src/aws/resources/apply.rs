//! Applies a plan with `infra::apply` and shows its progress.
//!
//! After the first Ctrl-C no new step starts, and the running steps finish.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::{Either, select};
use infra::apply::{self, ApplyClock, ApplyEvent, ApplyOutcome};
use infra::plan::Plan;
use infra::resource::Kind;
use kvnode_runtime::clock;
use parking_lot::Mutex;
use rand::TryRng;
use rand::rngs::SysRng;

use super::progress::{PlanProgress, ProgressState};
use crate::aws::account::connection::{AwsConnection, AwsTarget};
use crate::aws::account::failure;
use crate::aws::control::clock::RunClock;
use crate::aws::state::AwsCommand;
use crate::error::CommandError;
use crate::session::Session;
use crate::ui::progress::{ProgressDisplay, ProgressTask};
use crate::ui::{OutputMode, Stream};

/// Interval between redraws of the elapsed wait times.
const REDRAW_INTERVAL: Duration = Duration::from_secs(1);

struct ApplyDisplay<'a> {
    session: &'a Session,
    progress: ProgressDisplay,
    board: PlanProgress,
    tasks: BTreeMap<Kind, ProgressTask>,
    /// In the short output, the line for the whole plan. A kind that is done then leaves no line of its own.
    summary_line: Option<ProgressTask>,
    first_write_error: Option<CommandError>,
}

impl ApplyDisplay<'_> {
    fn handle_event(&mut self, event: &ApplyEvent) {
        if self.session.settings.output == OutputMode::Jsonl
            && let Err(error) = self.session.ui.json_line(event)
        {
            self.first_write_error.get_or_insert(error);
        }
        if let Some(kind) = self.board.record_event(event) {
            self.draw(kind, event.at_ms);
        }
    }

    fn tick(&mut self, now_ms: u64) {
        for kind in self.board.active_kinds() {
            self.draw(kind, now_ms);
        }
    }

    fn draw(&mut self, kind: Kind, now_ms: u64) {
        let Some(line) = self.board.line(kind, now_ms) else { return };
        // Only the short output has a summary line. There, a kind that is done loses its own line.
        if let Some(summary_line) = &self.summary_line {
            summary_line.waiting(&self.board.total());
            if line.state == ProgressState::Done {
                self.tasks.remove(&kind);
                return;
            }
        }

        let progress = &self.progress;
        let task = self.tasks.entry(kind).or_insert_with(|| progress.task(line.label.clone()));
        match line.state {
            ProgressState::Idle => {}
            ProgressState::Working => task.waiting(&line.text),
            ProgressState::Done => task.done(&line.text),
            ProgressState::Failed => task.failed(&line.text),
        }
    }

    /// Marks the summary line as done or failed. Returns the error from writing the event stream, if any.
    fn end(self) -> Result<(), CommandError> {
        match &self.summary_line {
            Some(summary_line) if self.board.is_done() => summary_line.done(&self.board.total()),
            Some(summary_line) => summary_line.failed(&self.board.total()),
            None => {}
        }
        self.first_write_error.map_or(Ok(()), Err)
    }
}

/// Applies a plan under the lock.
///
/// # Errors
/// The plan was not completed. The error advises the command line `resume`.
pub(crate) async fn apply_plan(
    command: AwsCommand<'_>,
    connected: &AwsConnection,
    plan: &Plan,
    timeout: Duration,
    resume: &str,
) -> Result<ApplyOutcome, CommandError> {
    Box::pin(apply_plan_with_wait_flag(command, connected, plan, timeout, resume, &AtomicBool::default())).await
}

/// Like [`apply_plan`], but sets `awaits_targets` while the only work left is to wait for healthy targets.
pub(crate) async fn apply_plan_with_wait_flag(
    command: AwsCommand<'_>,
    connected: &AwsConnection,
    plan: &Plan,
    timeout: Duration,
    resume: &str,
    awaits_targets: &AtomicBool,
) -> Result<ApplyOutcome, CommandError> {
    let AwsCommand { session, target, transaction } = command;
    transaction.checkpoint().await?;

    let run_clock = RunClock::start(session.settings.aws.haste);
    // From here on, the first Ctrl-C lets the running steps finish.
    session.interruption.end_orderly();
    let options = new_apply_options(target, timeout)?;

    let has_summary_line = session.ui.is_short(Stream::Stderr) && !plan.is_empty();
    let display = Mutex::new(ApplyDisplay {
        session,
        progress: session.ui.progress(),
        board: PlanProgress::new(plan),
        tasks: BTreeMap::new(),
        summary_line: has_summary_line.then(|| session.ui.progress().task("resources")),
        first_write_error: None,
    });
    let mut sink = |event: ApplyEvent| display.lock().handle_event(&event);
    let interrupted = session.interruption.wait();
    let work = Box::pin(apply::apply_plan(&connected.cloud, plan, &run_clock, &options, interrupted, &mut sink));
    let redraw_forever = Box::pin(async {
        loop {
            clock::sleep(REDRAW_INTERVAL).await;
            let now_ms = u64::try_from(run_clock.now().as_millis()).unwrap_or(u64::MAX);
            let mut display = display.lock();
            display.tick(now_ms);
            let only_targets_remain = display.board.active_kinds() == [Kind::TargetRegistration];
            awaits_targets.store(only_targets_remain, Ordering::Relaxed);
        }
    });
    let outcome = match select(work, redraw_forever).await {
        Either::Left((outcome, _)) => outcome,
        Either::Right((never, _)) => never,
    };

    display.into_inner().end()?;
    let outcome = outcome.map_err(|error| CommandError::failed(error.to_string()).hint("this plan was not started"))?;
    if let Some(error) = failure::from_outcome(&outcome, resume, &target.network) {
        return Err(error);
    }
    Ok(outcome)
}

/// Returns the options for one run of a plan, with a fresh random nonce and seed.
fn new_apply_options(target: &AwsTarget, timeout: Duration) -> Result<apply::ApplyOptions, CommandError> {
    let random = SysRng
        .try_next_u64()
        .map_err(|error| CommandError::failed("cannot get random bytes from the operating system").because(&error))?;
    Ok(apply::ApplyOptions {
        nonce: format!("{random:016x}"),
        // The lineage, a hash of the CA certificate, lets EC2 recognise a repeated request for a volume. Only a new
        // volume needs it, and a machine that just repairs or deletes may lack the certificate.
        lineage: target.lineage().unwrap_or_default(),
        seed: random,
        deadline: Some(timeout),
        ..apply::ApplyOptions::default()
    })
}
