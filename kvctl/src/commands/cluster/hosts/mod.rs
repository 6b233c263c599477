//! Commands on clusters on machines that exist. `target` finds out which one is meant, `observation` asks every host at
//! once; each other file is one command.
//!
//! A machine is set up by Ansible (`playbooks/`). Who may be touched, in which order the cluster comes to serve and what
//! is shown is here.

mod change;
mod checks;
mod down;
mod failure;
mod observation;
mod plan;
mod screen;
mod status;
mod target;
mod up;

use std::path::Path;

use infra::topology::ClusterName;

use super::target::Layout;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::provider::hosts::memory;
use crate::session::Session;

pub(in crate::commands) use checks::checks;
pub(in crate::commands) use failure::of_ssh;
pub(in crate::commands) use observation::refuse_upgrade;
pub(in crate::commands) use target::{Target, apply, resolve};

/// How contexts name this provider.
pub(in crate::commands) const PROVIDER: &str = "hosts";

/// `cluster plan`, and `up --dry-run`.
pub(super) async fn plan(
    session: &Session,
    named: Option<&str>,
    layout: &Layout,
    ansible: Option<&Path>,
) -> Result<Exit, CommandError> {
    plan::run(session, &resolve(session, named, layout)?, None, ansible).await
}

/// `cluster up`.
pub(super) async fn up(session: &Session, up: &super::up::Up) -> Result<Exit, CommandError> {
    let ansible = up.ansible.ansible.as_deref();
    let (named, program) = (up.name.as_deref(), up.kvnode.as_deref());
    if up.dry_run {
        return plan::run(session, &resolve(session, named, &up.layout)?, program, ansible).await;
    }
    up::run(session, &up::Options { named, layout: &up.layout, program, ansible, timeout: up.timeout }).await
}

/// `cluster down`.
pub(super) async fn down(session: &Session, down: &super::down::Down) -> Result<Exit, CommandError> {
    let layout = Layout { file: down.file.clone(), ..Layout::default() };
    down::run(session, &resolve(session, down.name.as_deref(), &layout)?, down).await
}

/// `cluster status`.
pub(super) async fn status(session: &Session, named: Option<&str>, file: Option<&Path>) -> Result<Exit, CommandError> {
    let layout = Layout { file: file.map(Path::to_owned), ..Layout::default() };
    status::run(session, &resolve(session, named, &layout)?).await
}

/// Where a cluster is, for `cluster list`: nobody is asked.
pub(super) fn place(session: &Session, name: &ClusterName) -> Result<String, CommandError> {
    let folder = memory::folder(&session.settings.state_dir, name);
    let hosts = target::read(&memory::specification_file(&folder))?;
    let count = hosts.hosts().len();
    let first = hosts.hosts().first().map(|host| host.ssh_host.clone()).unwrap_or_default();
    Ok(format!("{count} hosts, {first}{}", if count > 1 { " …" } else { "" }))
}
