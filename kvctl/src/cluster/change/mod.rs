//! `cluster plan` and `cluster up` for every provider.
//!
//! The plan is the provider's, plus the changes that `restore`, `release` and `tokens` find. `up` applies them in that
//! order: all need running nodes, a backup brings tokens with it, and a change of tokens needs upgraded nodes.

mod release;
mod restore;
mod tokens;

use std::path::Path;

use self::release::PlannedRelease;
pub(crate) use self::restore::{BackupToRestore, record_opened_by_restore};
use self::tokens::PlannedTokens;
use super::dispatch::{self, ClusterHandle, Target};
use crate::advice::quote_path;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::options::UpOptions;
use crate::lifecycle::plan::{ClusterPlan, Consent, PlanReview, SavedPlan, revision};
use crate::lifecycle::up_report::UpOutcome;
use crate::session::Session;

/// Returns everything that [`up`] would change.
async fn plan(session: &Session, target: &Target, options: &UpOptions) -> Result<ClusterPlan, CommandError> {
    let declared = tokens::declared(session, target, options)?;
    // The provider fetches the cluster's state, which the other parts need.
    let mut plan =
        Box::pin(dispatch::plan(session, target, &release::for_provider(session, target, options).await)).await?;
    let is_new = plan.basis.is_new;
    Box::pin(PlannedRelease::add_to(&mut plan, session, target, options, is_new)).await?;
    Box::pin(PlannedTokens::add_to(&mut plan, session, target, declared, options, is_new)).await?;
    Ok(plan)
}

/// Prints the plan, saves it if `--out` was given, and returns its exit code.
pub(crate) async fn preview(
    session: &Session,
    target: &Target,
    options: &UpOptions,
    backup: Option<BackupToRestore<'_>>,
) -> Result<Exit, CommandError> {
    let mut plan = Box::pin(plan(session, target, options)).await?;
    Box::pin(restore::add_to(&mut plan, session, target, backup, options)).await?;
    if options.out.is_some() {
        plan.listing.next.clear();
    }
    plan.print(session)?;

    if let Some(path) = &options.out {
        SavedPlan::new(&plan, &target.request, options.prune_tokens, &options.replacements).write(path)?;
        let mut flags = format_plan_flags(path, options);
        flags.extend(plan.needs.iter().map(|consent| format!(" {}", consent.flag())));
        session.ui.note(format!("saved the plan to {}; to apply it: kvctl cluster up {flags}", path.display()));
    }
    Ok(plan.exit())
}

/// A plan has the binary's digest, but not its path, which may differ on the machine that applies it.
fn format_plan_flags(plan: &Path, options: &UpOptions) -> String {
    let kvnode = options.kvnode.iter().map(|path| format!(" --kvnode {}", quote_path(path)));
    format!("--plan {}{}", quote_path(plan), kvnode.collect::<String>())
}

/// Creates, repairs or changes a cluster.
pub(crate) async fn up(
    session: &Session,
    target: &Target,
    options: &UpOptions,
    backup: Option<BackupToRestore<'_>>,
) -> Result<Exit, CommandError> {
    let Some(saved) = target.saved_plan() else {
        return apply(session, target, options.clone(), backup).await;
    };
    let mut options = UpOptions { replacements: saved.repairs.clone(), ..options.clone() };
    options.tools.engine = options.tools.engine.or(saved.engine);
    options.prune_tokens |= saved.prune_tokens;
    // Consent covers only what was reviewed. Otherwise instances would be replaced all at once, and not one at a time.
    options.accept_outage &= saved.needs.contains(&Consent::Outage);
    options.accept_risk &= saved.needs.contains(&Consent::Risk);
    options.review = PlanReview::new(Some(saved.clone()), ClusterPlan::default());

    let flags = format_plan_flags(&saved.path, &options);
    apply(session, target, options, backup).await.map_err(|error| session.ui.caller.repeat_for_up(error, &flags))
}

async fn apply(
    session: &Session,
    target: &Target,
    mut options: UpOptions,
    backup: Option<BackupToRestore<'_>>,
) -> Result<Exit, CommandError> {
    // A release or tokens that would be refused stop the command before it changes anything else.
    let declared = tokens::declared(session, target, &options)?;
    let is_new = dispatch::fetch_state_for_declarations(session, target, backup.is_some()).await?;

    // The provider would wait in vain for a node that an interrupted upgrade has left drained.
    if release::is_interrupted(session, target).await? {
        if options.review.saved.is_some() {
            let dry_run = UpOptions { dry_run: true, ..options.clone() };
            options.review.admit(session, Box::pin(plan(session, target, &dry_run)).await?)?;
        }
        Box::pin(release::resume(session, target, &options)).await?;
    }

    let mut common = ClusterPlan::default();
    let backup = Box::pin(restore::add_to(&mut common, session, target, backup, &options)).await?;
    options.restore_command = backup.as_ref().map(BackupToRestore::command);
    let release = Box::pin(PlannedRelease::add_to(&mut common, session, target, &options, is_new)).await?;
    if let Some(blocker) = common.blockers.first() {
        return Err(CommandError::new(Exit::Refused, blocker).hint("nothing was changed"));
    }
    let tokens = Box::pin(PlannedTokens::add_to(&mut common, session, target, declared, &options, is_new)).await?;

    options.review.common = common;
    let named_binary = options.kvnode.clone();
    let options = release::for_provider(session, target, &options).await;
    let outcome = Box::pin(bring_up(session, target, &options, backup)).await?;
    let review = &options.review;

    if Box::pin(release.apply(session, target, &options, named_binary.as_deref())).await? && outcome.tracks_binary {
        let replacements = Default::default();
        let options =
            UpOptions { review: review.without_common(), replacements, restore_command: None, ..options.clone() };
        Box::pin(dispatch::up(session, target, &options)).await?;
    }
    let token_report = Box::pin(tokens.apply(session, target, review, outcome.exit)).await?;
    if review.is_applying_saved_plan() && outcome.exit != Exit::Partial {
        // A new revision makes the finished plan outdated, so that running it again cannot undo a later change.
        ClusterHandle::find(session, target)?.record_revision(session, &revision::generate()).await?;
    }

    outcome.print(session)?;
    match token_report {
        // Standard output belongs to the report of `up`, if that is JSON.
        Some(report) if session.is_machine_readable() => session.ui.note(report),
        Some(report) => session.ui.line(report)?,
        None => {}
    }
    Ok(outcome.exit)
}

/// Runs the provider's part and any restore. If it succeeds, the cluster serves clients.
async fn bring_up(
    session: &Session,
    target: &Target,
    options: &UpOptions,
    backup: Option<BackupToRestore<'_>>,
) -> Result<UpOutcome, CommandError> {
    let outcome = Box::pin(dispatch::up(session, target, options)).await;
    let Some(backup) = backup else {
        let outcome = outcome?;
        Box::pin(restore::require_open(session, target, options)).await?;
        return Ok(outcome);
    };

    // Without these flags, a suggested `up` would not load the backup.
    let outcome = outcome.map_err(|error| session.ui.caller.repeat_for_up(error, &backup.flags()))?;
    Box::pin(restore::apply(session, target, backup)).await?;
    Ok(outcome)
}
