//! Commands on clusters in AWS. `target` finds out which one is meant, `observation` observes and plans, `carry_out`
//! applies; each other file is one command.
//!
//! Decisions are `infra`'s. A cluster in AWS is told from a local one by `--provider`, by its file or by its context.

mod board;
#[cfg(test)]
mod board_tests;
mod carry_out;
mod change;
mod delivery;
mod down;
mod failure;
mod home;
mod journals;
mod list;
mod observation;
mod plan;
mod repairer;
mod roll;
mod sessions;
pub(super) mod share;
mod snapshot;
mod status;
pub(super) mod target;
pub(in crate::commands) mod terraform;
mod up;

use std::path::Path;

use serde::Serialize;

use super::engine::EngineArgs;
use super::target::Layout;
use crate::context::Engine;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::ui::Output;

pub(in crate::commands) use delivery::Delivery;
pub(in crate::commands) use journals::journals;
pub(super) use list::{Known, clusters};
pub(in crate::commands) use repairer::Repairer;
pub(in crate::commands) use roll::instances;
pub(in crate::commands) use sessions::{MOST as MOST_TUNNELS, Tunnels, shell, tunnels};
pub(in crate::commands) use snapshot::snapshot;

#[derive(Serialize)]
struct End {
    event: &'static str,
    exit_code: u8,
}

/// The last line of an event stream says how the command ended.
fn end(session: &Session, result: Result<Exit, CommandError>) -> Result<Exit, CommandError> {
    if session.settings.output == Output::Jsonl {
        let exit_code = result.as_ref().map_or_else(CommandError::exit, |exit| *exit) as u8;
        session.ui.json_line(&End { event: "end", exit_code })?;
    }
    result
}

/// What makes and changes a cluster.
fn engine(asked: &EngineArgs, target: &target::Target) -> Engine {
    asked.chosen(target.pinned.as_ref().map(|place| place.engine))
}

/// `cluster plan`.
pub(super) async fn plan(session: &Session, plan: &super::plan::Plan) -> Result<Exit, CommandError> {
    let target = target::resolve(session, plan.name.as_deref(), &plan.layout)?;
    if engine(&plan.engine, &target) == Engine::Terraform {
        let (terraform, plan) = (plan.engine.terraform.as_deref(), plan.out.as_deref());
        let options = terraform::Options { terraform, plan, ..Default::default() };
        return terraform::plan(session, &target, &options).await;
    }
    end(session, plan::run(session, &target, None, plan.out.as_deref()).await)
}

/// `cluster up`.
pub(super) async fn up(session: &Session, up: &super::up::Up) -> Result<Exit, CommandError> {
    let target = target::resolve(session, up.name.as_deref(), &up.layout)?;
    let program = up.kvnode.as_deref();
    if engine(&up.engine, &target) == Engine::Terraform {
        let timeout = up.timeout.unwrap_or(terraform::TIMEOUT);
        let (terraform, plan) = (up.engine.terraform.as_deref(), up.plan.as_deref());
        let accept_outage = up.accept_outage;
        let options =
            terraform::Options { terraform, kvnode: program, plan, timeout, accept_outage, ..Default::default() };
        return match up.dry_run {
            true => terraform::plan(session, &target, &options).await,
            false => terraform::up(session, &target, &options).await,
        };
    }
    if up.dry_run {
        return end(session, plan::run(session, &target, program, None).await);
    }
    let (saved_plan, timeout) = (up.plan.as_deref(), up.timeout.unwrap_or(up::TIMEOUT));
    let options = up::Options { program, saved_plan, timeout, accept_outage: up.accept_outage };
    end(session, share::around(session, &target, Box::pin(up::run(session, &target, &options))).await)
}

/// `cluster down`.
pub(super) async fn down(session: &Session, down: &super::down::Down) -> Result<Exit, CommandError> {
    let target =
        target::resolve(session, down.name.as_deref(), &Layout { file: down.file.clone(), ..Layout::default() })?;
    if engine(&down.engine, &target) == Engine::Terraform {
        let timeout = down.timeout.unwrap_or(terraform::TIMEOUT);
        let (delete_data, dry_run) = (down.delete_data, down.dry_run);
        let terraform = down.engine.terraform.as_deref();
        let options = terraform::Options { terraform, delete_data, dry_run, timeout, ..Default::default() };
        return terraform::down(session, &target, &options).await;
    }
    let options = down::Options {
        delete_data: down.delete_data,
        dry_run: down.dry_run,
        timeout: down.timeout.unwrap_or(down::TIMEOUT),
    };
    end(session, down::run(session, &target, &options).await)
}

/// `cluster adopt`.
pub(super) async fn adopt(session: &Session, adopt: &super::adopt::Adopt) -> Result<Exit, CommandError> {
    let layout = Layout { file: adopt.file.clone(), ..Layout::default() };
    let target = target::resolve(session, adopt.name.as_deref(), &layout)?;
    let (terraform, kvnode) = (adopt.terraform.as_deref(), adopt.kvnode.as_deref());
    let timeout = adopt.timeout.unwrap_or(terraform::TIMEOUT);
    let options = terraform::Options { terraform, kvnode, dry_run: adopt.dry_run, timeout, ..Default::default() };
    end(
        session,
        share::around(session, &target, Box::pin(terraform::adopt(session, &target, adopt.engine, &options))).await,
    )
}

/// `cluster status`.
pub(super) async fn status(session: &Session, name: Option<&str>, file: Option<&Path>) -> Result<Exit, CommandError> {
    let target = target::resolve(session, name, &Layout { file: file.map(Path::to_owned), ..Layout::default() })?;
    end(session, status::run(session, &target).await)
}
