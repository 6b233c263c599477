//! `cluster down` on hosts: stops and disables every node. `--delete-data` also removes kvnode, its data and the local
//! state.
//!
//! All hosts are stopped in parallel, each within the timeout of its systemd unit. Hosts that cannot be reached are
//! reported at the end. The local state is kept for them, unless `--skip-unreachable` gives them up.

use std::time::Duration;

use futures_util::future::join_all;
use infra::hosts::{DEFAULT_DATA_DIR, Host};

use super::absent::AbsentHosts;
use super::change::{exclude_lost_hosts, stop_node};
use super::control::ansible::AnsibleWorkspace;
use super::control::facts::{HostFacts, SystemdService};
use super::control::inventory;
use super::control::ssh::Ssh;
use super::decommission::{self, DecommissionScope};
use super::programs::find_ansible;
use super::target::HostsTarget;
use super::{failure, observation};
use crate::context::Contexts;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::down_report::{DownReport, KeptData, print_report};
use crate::lifecycle::options::DownOptions;
use crate::session::Session;
use crate::ui::pluralize;

/// The default timeout of the decommission playbook.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30 * 60);
const RESUME_HINT: &str = "completed steps are kept; to resume: kvctl cluster down";

pub(super) async fn run(session: &Session, target: &HostsTarget, options: &DownOptions) -> Result<Exit, CommandError> {
    let ssh = observation::ssh_client(session, target)?;
    let cluster = target.name();
    let count = target.hosts.hosts().len();
    if options.dry_run {
        return dry_run(session, target, &ssh, options).await;
    }
    if options.delete_data {
        let what = format!("Deletes all data of {cluster} from {}", pluralize(count, "host"));
        session.ui.confirm(&what, cluster.as_str())?;
    }

    let lock = target.dir.lock()?;
    let DownHosts { reachable, absent } = observe(target, &ssh, options).await?;
    let hosts: Vec<Host> = reachable.iter().map(|(host, _)| (*host).clone()).collect();
    let stopped = stop_nodes(session, &ssh, &hosts).await?;

    let mut data_kept = Vec::new();
    // Given an empty list, Ansible would run on all hosts.
    if options.delete_data && !hosts.is_empty() {
        warn_of_missing_stores(session, &reachable);
        data_kept = clean_hosts(session, target, &hosts, options).await?;
    }
    fail_or_warn_if_absent(session, &absent, options, &data_kept)?;

    // The operator has given up the data of skipped hosts, so that is no failure.
    let has_failed_deletions = !data_kept.is_empty();
    if options.delete_data {
        data_kept.extend(data_of_skipped_hosts(target, &hosts));
        target.dir.remove(&lock)?;
        Contexts::delete_own(&session.settings.state_dir, cluster.as_str(), super::PROVIDER)?;
    }
    drop(lock);

    let data_deleted = options.delete_data && data_kept.is_empty();
    let report = DownReport { cluster: cluster.to_string(), stopped, killed: Vec::new(), data_deleted, data_kept };
    let exit = print_report(session, &report)?;
    Ok(if has_failed_deletions { Exit::Partial } else { exit })
}

/// A store that was moved without a change of `data_dir` cannot be found.
fn warn_of_missing_stores(session: &Session, reachable: &[(&Host, HostFacts)]) {
    for (host, facts) in reachable {
        if facts.lacks_store && observation::is_set_up(facts) {
            let node = &host.node.name;
            session.ui.warn(format!("warning: {node} has no store in its data directory; if you moved it, it stays"));
        }
    }
}

fn data_of_skipped_hosts(target: &HostsTarget, cleaned: &[Host]) -> Vec<KeptData> {
    let data_of = |host| {
        let path = target.hosts.data_dir(host);
        KeptData::new(host, path.as_deref().unwrap_or(DEFAULT_DATA_DIR), "its host was skipped")
    };
    target.hosts.hosts().iter().filter(|host| !cleaned.contains(host)).map(data_of).collect()
}

/// Stops the nodes of all hosts in parallel, and returns the names of those that were running.
async fn stop_nodes(session: &Session, ssh: &Ssh, hosts: &[Host]) -> Result<Vec<String>, CommandError> {
    let progress = &session.ui.progress();
    let stops = hosts.iter().map(|host| async move {
        let task = progress.task(format!("zone {}  {}", host.node.zone, host.node.name));
        let was_running = stop_node(ssh, host).await;
        match &was_running {
            Ok(true) => task.done("stopped"),
            Ok(false) => task.done("did not run"),
            Err(_) => task.failed("was not stopped"),
        }
        (host, was_running)
    });

    let mut stopped = Vec::new();
    for (host, was_running) in join_all(stops).await {
        if was_running.map_err(|error| failure::from_ssh(error, RESUME_HINT))? {
            stopped.push(host.node.name.to_string());
        }
    }
    Ok(stopped)
}

struct DownHosts<'a> {
    reachable: Vec<(&'a Host, HostFacts)>,
    absent: AbsentHosts,
}

/// Observes the hosts, and refuses one that belongs to another cluster.
async fn observe<'a>(target: &'a HostsTarget, ssh: &Ssh, options: &DownOptions) -> Result<DownHosts<'a>, CommandError> {
    let mut reachable = exclude_lost_hosts(target, observation::observe(ssh, &target.hosts).await)?;
    let absent = AbsentHosts::take_from(&mut reachable);
    let are_all_unreachable = reachable.is_empty() && !absent.is_empty();
    if are_all_unreachable && !options.skip_unreachable {
        return Err(absent.report("nothing was changed"));
    }
    Ok(DownHosts { reachable: observation::refuse_unmanaged(target, reachable)?, absent })
}

/// Fails if a host is absent, or only warns if the operator has given such hosts up.
fn fail_or_warn_if_absent(
    session: &Session,
    absent: &AbsentHosts,
    options: &DownOptions,
    data_kept: &[KeptData],
) -> Result<(), CommandError> {
    if absent.is_empty() {
        return Ok(());
    }
    let names = absent.names();
    if options.skip_unreachable {
        session.ui.warn(format!("warning: skipping {names}; kvnode may still run there, and its data stays"));
        return Ok(());
    }

    let outcome = if options.dry_run {
        "nothing was changed"
    } else if !data_kept.is_empty() {
        "kvnode was removed from the other hosts, but not all of its data; the state directory is kept"
    } else if options.delete_data {
        "kvnode and its data were removed from the other hosts; the state directory is kept"
    } else {
        "the other nodes are stopped"
    };
    let advice = format!("run the command again when you can reach {names}, or add --skip-unreachable");
    Err(absent.report(outcome).hint(advice))
}

/// Runs the playbook that removes kvnode and its data from `hosts`. Returns the data that stays.
async fn clean_hosts(
    session: &Session,
    target: &HostsTarget,
    hosts: &[Host],
    options: &DownOptions,
) -> Result<Vec<KeptData>, CommandError> {
    let binary = find_ansible(session, options.tools.ansible.as_deref()).await?;
    let inventory = inventory::from_hosts(&target.dir, &target.hosts, &target.state).file();
    let workspace = AnsibleWorkspace::prepare(&target.dir, binary, &inventory);
    let workspace = workspace.map_err(|error| failure::from_ansible(error, RESUME_HINT))?;

    let limit = options.timeout.unwrap_or(DEFAULT_TIMEOUT);
    let result = decommission::run(session, &workspace, hosts, DecommissionScope::WholeCluster, limit).await;
    result.map_err(|error| failure::from_ansible(error, RESUME_HINT))
}

/// Prints the steps of `down` in their real order, and fails where an absent host would stop it. Returns
/// `Exit::Findings` if there is anything to do.
async fn dry_run(
    session: &Session,
    target: &HostsTarget,
    ssh: &Ssh,
    options: &DownOptions,
) -> Result<Exit, CommandError> {
    let DownHosts { reachable, absent } = observe(target, ssh, options).await?;
    let delete_data = options.delete_data;
    let running: Vec<_> =
        reachable.iter().filter(|(_, facts)| facts.service.as_ref().is_some_and(SystemdService::runs)).collect();

    for (host, _) in &running {
        session.ui.line(format!("would stop {} ({})", host.node.name, host.ssh_host))?;
    }
    if delete_data {
        warn_of_missing_stores(session, &reachable);
        for (host, facts) in &reachable {
            if let Some(volume) = &facts.unmounted_volume {
                session.ui.line(format!("would try to mount {volume} on {}", host.node.name))?;
            }
        }
        let except = if absent.is_empty() { String::new() } else { format!(" except {}", absent.names()) };
        session.ui.line(format!("would remove kvnode and its data from every host{except}"))?;
    }
    fail_or_warn_if_absent(session, &absent, options, &[])?;
    if delete_data {
        session.ui.line(format!("would delete {}", target.dir.root().display()))?;
    }

    if running.is_empty() && !delete_data {
        session.ui.line("nothing would be done: no node runs")?;
        return Ok(Exit::Ok);
    }
    Ok(Exit::Findings)
}
