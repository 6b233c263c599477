//! A roll that replaces each instance instead of restarting it. `cluster up` uses it for a new instance type or image.
//!
//! Checks, order, lease and journal are those of any roll; the caller replaces the instance. There is no rollback: if a
//! new instance does not serve, the roll stops and the others are left alone.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use infra::topology::NodeName;

use super::roll_driver;
use crate::aws::account::connection::AwsTarget;
use crate::aws::control::roll::AwsRollDriver;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::unfinished::{Admission, Operation, RollKind, Unfinished, admit};
use crate::nodes::action::{ActionError, LeaseRefused, OperatorLease};
use crate::nodes::observation::ClusterObservation;
use crate::roll::change::RollChange;
use crate::roll::driver::{RollAction, RollDriver};
use crate::roll::event::RollOutcome;
use crate::roll::journal::{JournalOptions, RestartBatch, RollJournal};
use crate::roll::limits::RollLimits;
use crate::roll::machine::RollMachine;
use crate::roll::order;
use crate::roll::runner::{drive, journal_file, output};
use crate::session::{Interruption, Session};
use crate::state::ClusterDir;

/// The hint for resuming a replacement.
const RESUME_HINT: &str = "to continue: kvctl cluster up";

/// Returns the current batch of an unfinished replacement roll, or `None` if there is no such roll.
///
/// # Errors
/// The journal cannot be read.
pub(crate) fn nodes_in_progress(dir: &ClusterDir) -> Result<Option<Vec<NodeName>>, CommandError> {
    let unfinished = Unfinished::load(dir);
    let replacement = unfinished.roll()?.filter(|roll| roll.kind == RollKind::Replacement);
    Ok(replacement.map(|roll| roll.journal.batch.iter().flat_map(RestartBatch::names).collect()))
}

/// Deletes the journal of a replacement roll, for example after its instances were replaced in another way.
///
/// # Errors
/// The journal cannot be read.
pub(crate) fn discard_journal(dir: &ClusterDir) -> Result<(), CommandError> {
    if nodes_in_progress(dir)?.is_some() {
        journal_file::remove(dir);
    }
    Ok(())
}

/// Returns the session for one replacement, which must not stop halfway and leave a node without an instance.
pub(crate) fn ignoring_first_ctrl_c(session: &Session) -> Session {
    let mut session = session.clone();
    session.interruption = Interruption::default();
    session
}

/// Replaces the instances of `outdated` one at a time, after finishing any interrupted replacement. The `replace`
/// callback returns whether there was anything to replace.
///
/// # Errors
/// The roll is unsafe, or a node did not return within `timeout`. A second call resumes.
pub(crate) async fn run(
    session: &Session,
    target: &AwsTarget,
    outdated: &[NodeName],
    timeout: Duration,
    replace: impl AsyncFn(&NodeName) -> Result<bool, CommandError>,
) -> Result<(), CommandError> {
    let mut journal = resume_or_start_journal(target)?;
    let instances = RefCell::new(Rc::new(roll_driver::find_instances(session, target, &RollChange::default()).await?));
    let driver = ReplacementDriver { session, target, instances, replace };
    let observation = driver.observe().await;

    // The batch holds the nodes whose replacement was interrupted. It is dropped if one has left the specification.
    let has_removed_node =
        |batch: &RestartBatch| batch.names().iter().any(|node| !observation.nodes.contains_key(node));
    if journal.batch.as_ref().is_some_and(has_removed_node) {
        journal.batch = None;
    }
    let interrupted = journal.batch.iter().flat_map(RestartBatch::names).filter(|node| !outdated.contains(node));
    let nodes_to_roll = interrupted.chain(outdated.iter().cloned()).collect();
    journal.left = order::sort_by_zone(&observation, nodes_to_roll);

    let defaults = RollLimits::default();
    // A node must be `back` within the timeout, including its first boot, and then stay healthy for the `soak` time.
    let limits = RollLimits { back: timeout, soak: defaults.soak.div_f64(session.settings.aws.haste), ..defaults };
    let mut run =
        drive::RollRunner::new(session, &target.dir, &driver, RollMachine::new(journal, limits), &observation);
    let outcome = run.finish(RESUME_HINT).await;
    // The roll's temporary tokens are removed from the instances whatever its outcome.
    driver.instances().leave().await;

    match outcome? {
        RollOutcome::Done => discard_journal(&target.dir),
        outcome => Err(stopped_error(&outcome, run.journal())),
    }
}

/// Returns the journal of an interrupted replacement, or an empty one. Fails if another kind of roll is unfinished.
fn resume_or_start_journal(target: &AwsTarget) -> Result<RollJournal, CommandError> {
    if let Admission::Resume(journal) = admit(Operation::ReplaceInstances, &Unfinished::load(&target.dir))? {
        return Ok(journal.clone());
    }

    let id = RollKind::replacement_id(&journal_file::new_id()?);
    let options = JournalOptions { start_stopped: true, ..JournalOptions::default() };
    let no_nodes_yet = Vec::new();
    Ok(RollJournal::new(id, journal_file::now_rfc3339(), RollChange::default(), options, no_nodes_yet))
}

fn stopped_error(outcome: &RollOutcome, journal: &RollJournal) -> CommandError {
    if let RollOutcome::Refused { reasons } = outcome {
        let lines: Vec<String> = reasons.iter().map(ToString::to_string).collect();
        return CommandError::new(Exit::Refused, format!("no instance was replaced: {}", lines.join("\n")))
            .hint("for details: kvctl rolling-restart --dry-run")
            .hint("then repeat the command; to replace all at once, add --accept-outage");
    }
    CommandError::new(output::roll_exit_code(outcome, journal.is_untouched()), outcome.to_string())
        .hint(format!("see: kvctl logs; {RESUME_HINT}"))
        .hint("to roll back, run it with the previous `instance_type` and `image` (after --refresh-image, the old AMI id)")
}

struct ReplacementDriver<'a, F> {
    session: &'a Session,
    target: &'a AwsTarget,
    /// Refreshed after each replacement. During one, the lease is renewed through the previous list.
    instances: RefCell<Rc<AwsRollDriver>>,
    replace: F,
}

impl<F: AsyncFn(&NodeName) -> Result<bool, CommandError>> ReplacementDriver<'_, F> {
    fn instances(&self) -> Rc<AwsRollDriver> {
        Rc::clone(&self.instances.borrow())
    }

    async fn replace_instance(&self, node: &NodeName, restart: &RollAction) -> Result<(), CommandError> {
        let outcome = (self.replace)(node).await;
        // Even a failed replacement may have changed the instances, so they are looked up before its error is returned.
        let found = roll_driver::find_instances(self.session, self.target, &RollChange::default()).await?;
        *self.instances.borrow_mut() = Rc::new(found);

        let has_new_instance = outcome?;
        if !has_new_instance {
            // The roll proceeds only when the node runs a new process, so the node is restarted. The result is ignored:
            // an instance that is still booting refuses, but starts a new process anyway.
            drop(self.instances().perform(restart).await);
        }
        Ok(())
    }
}

impl<F: AsyncFn(&NodeName) -> Result<bool, CommandError>> RollDriver for ReplacementDriver<'_, F> {
    async fn observe(&self) -> ClusterObservation {
        self.instances().observe().await
    }

    async fn perform(&self, action: &RollAction) -> Result<(), ActionError> {
        let RollAction::Restart { node, .. } = action else { return self.instances().perform(action).await };
        let name = node.parse::<NodeName>().map_err(|error| ActionError::because(node, &error))?;
        let replaced = Box::pin(self.replace_instance(&name, action)).await;
        replaced.map_err(|error| ActionError {
            reason: format!("the instance of {node} was not replaced: {}", error.message()),
        })
    }

    async fn lease(&self, lease: &OperatorLease, duration: Duration) -> Result<(), LeaseRefused> {
        self.instances().lease(lease, duration).await
    }

    async fn release(&self, lease: &OperatorLease) {
        self.instances().release(lease).await;
    }

    fn nodes(&self) -> Vec<NodeName> {
        self.instances().nodes()
    }
}
