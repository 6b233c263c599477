//! Operations over all clusters that this machine knows, whatever their provider.
//!
//! Local clusters come first, then hosts, AWS, and the clusters that are known only by their API.

use std::collections::BTreeMap;

use infra::topology::Topology;
use kvnode_runtime::memory;

use crate::cluster::machine_checks::{self, MachineUse};
use crate::context::{ClusterContext, Contexts, REMOTE};
use crate::error::CommandError;
use crate::hosts::control::cluster_state;
use crate::lifecycle::health::check::{CheckGrade, DataCheck, DoctorCheck};
use crate::lifecycle::health::{remote, token_expiry};
use crate::lifecycle::layout::Provider;
use crate::lifecycle::listing::ListedCluster;
use crate::lifecycle::request::ClusterRequest;
use crate::lifecycle::save_context;
use crate::lifecycle::unfinished::Unfinished;
use crate::nodes::node_settings;
use crate::session::Session;
use crate::state::ClusterDir;
use crate::{aws, hosts, local};

/// The rows of `cluster list`.
pub(crate) fn list(session: &Session) -> Result<Vec<ListedCluster>, CommandError> {
    let state_dir = &session.settings.state_dir;
    let contexts = Contexts::load(state_dir)?;

    let mut rows = Vec::new();
    for dir in ClusterDir::all(state_dir)? {
        let (running, nodes) = local::count_nodes(&dir)?;
        let row =
            ListedCluster::new(dir.cluster().as_str(), "local", format!("{running} of {nodes} running"), Some(&dir));
        rows.push(ListedCluster { running: Some(running), nodes: Some(nodes), ..row });
    }
    for name in cluster_state::list_clusters(state_dir)? {
        let dir = cluster_state::cluster_dir(state_dir, &name);
        rows.push(ListedCluster::new(
            name.as_str(),
            hosts::PROVIDER,
            hosts::describe_hosts(session, &name)?,
            Some(&dir),
        ));
    }
    rows.extend(aws::clusters(session)?);
    for (name, context) in contexts.contexts.iter().filter(|(_, context)| context.provider == REMOTE) {
        rows.push(ListedCluster::new(name, REMOTE, format!("at {}", context.endpoints.join(" ")), None));
    }

    let selection = session.select(&contexts, None)?;
    for row in &mut rows {
        row.selected = selection.marks(&row.name, row.provider);
        row.current = contexts.current.as_ref() == Some(&row.name);
    }
    Ok(rows)
}

/// Lists the clusters of one provider, by default AWS. For AWS, it also searches `regions` for clusters that this
/// machine does not know.
pub(crate) async fn list_with_provider(
    session: &Session,
    provider: Option<Provider>,
    regions: &[String],
) -> Result<Vec<ListedCluster>, CommandError> {
    let provider = provider.unwrap_or(Provider::Aws);
    let mut rows = list(session)?;
    rows.retain(|row| row.provider == provider.name());
    if provider == Provider::Aws {
        rows.extend(aws::discover(session, regions).await?);
    } else if !regions.is_empty() {
        return Err(CommandError::usage("--region is for clusters on AWS").hint("use --provider aws"));
    }
    Ok(rows)
}

/// The checks of `kvctl doctor`: this machine first, then each cluster.
pub(crate) async fn run_doctor_checks(
    session: &Session,
    check_data: DataCheck,
) -> Result<Vec<DoctorCheck>, CommandError> {
    let state_dir = &session.settings.state_dir;
    let caller = &session.ui.caller;
    let local_dirs = ClusterDir::all(state_dir)?;
    let on_hosts = cluster_state::list_clusters(state_dir)?;
    let remotes = remote_contexts(session)?;
    let in_aws = aws::clusters(session)?;

    let usage = if !local_dirs.is_empty() {
        // For a cluster without a recorded kvnode binary, kvctl must find one on this machine.
        let searches_binary = !local_dirs.iter().all(has_own_binary);
        let caches = local_dirs.iter().map(|dir| declared_caches(dir).unwrap_or_else(memory::cache_alone));
        MachineUse::LocalNodes { searches_binary, cache_bytes: caches.max().unwrap_or_default() }
    } else if on_hosts.is_empty() && in_aws.is_empty() && remotes.is_empty() {
        MachineUse::FirstCluster
    } else {
        MachineUse::Operator
    };
    let mut checks = machine_checks::check_machine(session, usage);

    let mut add = |cluster: &str, found: Vec<DoctorCheck>| {
        checks.extend(found.into_iter().map(|check| check.for_cluster(caller, cluster)));
    };
    for dir in &local_dirs {
        add(dir.cluster().as_str(), local::doctor_checks(dir, check_data).await);
        add(dir.cluster().as_str(), token_expiry::doctor_checks(dir));
        add(dir.cluster().as_str(), Unfinished::load(dir).doctor_checks());
    }
    for name in on_hosts {
        add(name.as_str(), check_hosts(session, name.as_str(), check_data).await);
        add(name.as_str(), Unfinished::load(&cluster_state::cluster_dir(state_dir, &name)).doctor_checks());
    }
    for listed in in_aws {
        add(&listed.name, Box::pin(aws::checks(session, &listed.name, check_data)).await);
    }
    for (name, context) in remotes {
        add(&name, remote::doctor_checks(session, &context, check_data).await);
    }

    Ok(checks)
}

/// Whether a local cluster has recorded a kvnode binary that still exists.
fn has_own_binary(dir: &ClusterDir) -> bool {
    let Ok(Some(saved)) = dir.load() else { return false };
    saved.program.is_some_and(|binary| binary.is_file())
}

/// Returns the sum of a local cluster's page caches, if its settings give their size.
fn declared_caches(dir: &ClusterDir) -> Option<u64> {
    let saved = dir.load().ok()??;
    let settings = node_settings::read(&saved.config?).ok()?;
    let each = config::units::parse_bytes(settings.get("cache-size")?).ok()?;
    let nodes = Topology::parse(saved.draft).ok()?.nodes().len();
    Some(each.saturating_mul(nodes as u64))
}

/// Returns the clusters known only by their API: remote contexts, and any given on the command line.
fn remote_contexts(session: &Session) -> Result<BTreeMap<String, ClusterContext>, CommandError> {
    let contexts = Contexts::load(&session.settings.state_dir)?.contexts.into_iter();
    let mut found: BTreeMap<String, ClusterContext> =
        contexts.filter(|(_, context)| context.provider == REMOTE).collect();
    found.extend(session.api_only(None)?);
    Ok(found)
}

/// Checks a cluster on hosts, over ssh and through its API.
async fn check_hosts(session: &Session, name: &str, check_data: DataCheck) -> Vec<DoctorCheck> {
    let checked = async {
        let target = hosts::resolve(session, &ClusterRequest::recorded(name))?;
        let checks = hosts::doctor_checks(session, &target, check_data).await?;
        Ok::<_, CommandError>([checks, token_expiry::doctor_checks(&target.dir)].concat())
    };
    match checked.await {
        Ok(checks) => checks,
        Err(error) => vec![DoctorCheck::new("state", CheckGrade::Fail, error.render())],
    }
}

/// Rebuilds the context of a local or hosts cluster from its directory. Returns `None` if there is no such cluster.
///
/// # Errors
/// The cluster's saved state cannot be read.
pub(crate) fn rebuild_context(session: &Session, name: &str) -> Result<Option<ClusterContext>, CommandError> {
    let state = &session.settings.state_dir;
    if ClusterDir::all(state)?.iter().any(|dir| dir.cluster().as_str() == name) {
        let (dir, _, topology) = local::load_existing(session, &ClusterRequest::recorded(name))?;
        return Ok(Some(save_context::local_context(&dir, &topology)));
    }
    if cluster_state::list_clusters(state)?.iter().any(|cluster| cluster.as_str() == name) {
        return Ok(Some(hosts::resolve(session, &ClusterRequest::recorded(name))?.context()));
    }
    Ok(None)
}
