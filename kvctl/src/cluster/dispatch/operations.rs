//! Routes the operations on an existing cluster to its provider: rolling restart, drill, logs, shell and verify.
//!
//! A provider that lacks an operation is refused here, with a hint at the alternative.

use super::handle::ClusterHandle;
use super::inspect::{find_lock_holder, load_unfinished, require_admin_token, warn_of_unfinished};
use super::target::{Target, TargetSource};
use crate::context::ClusterContext;
use crate::drill::runner::{DrillOptions, DrillOutcome};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::layout::Provider;
use crate::lifecycle::logs::{LogOptions, LogSink};
use crate::lifecycle::node_settings::RecordedSettings;
use crate::lifecycle::options::ApiAccess;
use crate::lifecycle::request::ClusterRequest;
use crate::lifecycle::unfinished::{Operation, admit};
use crate::nodes::node_settings;
use crate::nodes::process::ProcessRecord;
use crate::roll::runner::{RollOptions, RollPurpose};
use crate::session::Session;
use crate::verify::{self, Input, VerifyOptions};
use crate::{aws, hosts, local};

/// Opens the ssh or SSM tunnels that a command needs. They stay open at least until the result is dropped.
pub(crate) async fn open_tunnels(
    session: &Session,
    access: ApiAccess<'_>,
) -> Result<Option<impl Sized + use<>>, CommandError> {
    open_ssh_tunnels(session, access).await;
    aws::open_access(session, access).await
}

/// Opens ssh tunnels if the command's context is a cluster on hosts whose API is blocked. The command reports a bad
/// context.
pub(crate) async fn open_ssh_tunnels(session: &Session, access: ApiAccess<'_>) {
    if let Some((_, context)) = access.context(session).filter(|(_, context)| context.provider == hosts::PROVIDER) {
        let needed = match access {
            ApiAccess::Nodes(_) | ApiAccess::EachNode => hosts::NeededNodes::All,
            _ => hosts::NeededNodes::Any,
        };
        hosts::open_for_context(session, &context.cluster, needed).await;
    }
}

/// Runs a change of the ring. In AWS it runs under the cluster's lock, and does not start without it.
pub(crate) async fn with_ring_lock<T>(
    session: &Session,
    change: impl Future<Output = Result<T, CommandError>>,
) -> Result<T, CommandError> {
    let (name, context) = session.context()?;
    let change = Box::pin(change);
    if context.aws.is_some() { Box::pin(aws::with_ring_lock(session, &name, change)).await } else { change.await }
}

/// Runs an emergency change of the ring once, and only warns if it cannot get the lock. The holder may be waiting for
/// the very rebalance that this change ends.
pub(crate) async fn with_ring_lock_if_free<T>(
    session: &Session,
    change: impl Future<Output = Result<T, CommandError>>,
) -> Result<T, CommandError> {
    let mut change = Box::pin(change);
    let mut has_started = false;
    let locked = with_ring_lock(session, async {
        has_started = true;
        change.as_mut().await
    });
    match locked.await {
        Err(error) if !has_started && error.exit() != Exit::Interrupted => {
            session.ui.warn(format!("warning: continuing without the cluster's lock: {}", error.message()));
            change.await
        }
        result => result,
    }
}

/// Restarts the nodes of a cluster one batch at a time.
pub(crate) async fn rolling_restart(
    session: &Session,
    target: &Target,
    options: &RollOptions,
) -> Result<Exit, CommandError> {
    if target.source == TargetSource::Name && target.request.file.is_none() {
        refuse_node_as_cluster(session, target, "to restart only that node: kvctl rolling-restart")?;
    }

    // The roll itself reports a file that cannot be read.
    let settings = options.change.config.as_deref().and_then(|path| node_settings::read(path).ok());
    for warning in node_settings::warnings(&settings.unwrap_or_default()) {
        session.ui.warn(format!("warning: {warning}"));
    }

    require_admin_token(session, target)?;
    let provider = target.provider()?;
    if options.patch.is_some() && provider != Provider::Hosts {
        let hint = match provider {
            Provider::Aws => {
                "a new instance would lose the patch; to get the newest image: kvctl cluster up --refresh-image"
            }
            _ => "the nodes of this cluster run on this machine",
        };
        return Err(CommandError::usage("--reboot and --exec are for clusters on hosts").hint(hint));
    }

    let mut options = options.clone();
    if options.purpose == RollPurpose::NodeStop && options.dry_run {
        options.obstacle = Box::pin(find_stop_obstacle(session, target)).await;
    }
    let options = &options;

    // A file only selects the cluster: the hosts' driver would save its edits. In AWS it may be needed to find the state.
    let recorded = &target.request.without_changes();
    let exit = match provider {
        Provider::Local => local::rolling_restart(session, recorded, options).await?,
        Provider::Hosts => hosts::rolling_restart(session, recorded, options).await?,
        Provider::Aws => aws::rolling_restart(session, &target.request, options).await?,
    };

    let replaces_settings = exit == Exit::Ok && options.change.config.is_some();
    if replaces_settings && recorded_settings(session, target).is_ok_and(|recorded| recorded.is_declared) {
        session.ui.warn("warning: --config replaces the node_settings of cluster.yaml, and up -f will restore them");
    }
    if options.purpose == RollPurpose::NodeStart {
        warn_of_unfinished(session, target);
    }
    Ok(exit)
}

/// Returns why `node stop` would be refused, whatever the health of the nodes.
async fn find_stop_obstacle(session: &Session, target: &Target) -> Option<String> {
    if let Err(refusal) = admit(Operation::StopNode, &load_unfinished(session, target)?) {
        return Some(refusal.message().to_owned());
    }
    find_lock_holder(session, target).await.map(|holder| holder.description)
}

/// Returns the settings that a cluster's new nodes get, from this machine's copy of its state.
pub(crate) fn recorded_settings(session: &Session, target: &Target) -> Result<RecordedSettings, CommandError> {
    let recorded = &target.request.without_changes();
    match target.provider()? {
        Provider::Local => local::recorded_settings(session, recorded),
        Provider::Hosts => {
            let target = hosts::resolve(session, recorded)?;
            Ok(RecordedSettings::in_dir(&target.dir, target.state.settings))
        }
        Provider::Aws => aws::recorded_settings(&aws::resolve(session, &target.request)?),
    }
}

/// Runs a drill on a cluster.
pub(crate) async fn drill(
    session: &Session,
    target: &Target,
    options: &DrillOptions,
) -> Result<DrillOutcome, CommandError> {
    require_admin_token(session, target)?;
    match target.provider()? {
        Provider::Local => local::drill(session, &target.request, options).await,
        Provider::Hosts => hosts::drill(session, &target.request, options).await,
        Provider::Aws => Err(CommandError::usage("drills are for clusters on this machine and on hosts")
            .hint("choose one: kvctl context list, kvctl --context NAME drill node-loss")),
    }
}

/// Passes the log lines of the nodes to `sink`, ordered by timestamp.
pub(crate) async fn logs(
    session: &Session,
    target: &Target,
    options: &LogOptions,
    sink: LogSink<'_>,
) -> Result<(), CommandError> {
    if target.source == TargetSource::Name {
        refuse_node_as_cluster(session, target, "to see its log: kvctl logs")?;
    }
    match target.provider()? {
        Provider::Local => local::logs(session, &target.request, options, sink).await,
        Provider::Hosts => hosts::logs(session, &target.request, options, sink).await,
        Provider::Aws => aws::logs(session, &target.request, options, sink).await,
    }
}

/// Fails if the target's name is no cluster, but a node of the selected one. `advice` ends in a command that takes `--node`.
fn refuse_node_as_cluster(session: &Session, target: &Target, advice: &str) -> Result<(), CommandError> {
    let name = &target.request.label;
    // The lookups below must not change which cluster the command's hints name.
    let session = &session.detached();
    let has_node = |cluster: ClusterHandle| cluster.nodes().iter().any(|node| node.name.as_str() == name);
    let names_cluster = ClusterHandle::recorded(session, target).is_ok();
    if names_cluster {
        return Ok(());
    }
    let names_node = ClusterHandle::of_session(session).is_ok_and(has_node);
    if !names_node {
        return Ok(());
    }

    let hint = session.ui.caller.complete(&format!("{advice} --node {name}"));
    Err(CommandError::usage(format!("{name} is a node, not a cluster")).hint(hint))
}

/// Replaces this process with a shell on the machine of a node.
pub(crate) async fn shell(session: &Session, target: &Target, node: &str) -> Result<Exit, CommandError> {
    let message = match target.provider()? {
        Provider::Local => format!("{node} runs on this machine"),
        Provider::Hosts => format!("{node} is one of your own hosts; connect to it with ssh"),
        Provider::Aws => return aws::shell(session, &target.request, node).await,
    };
    Err(CommandError::usage(message).hint("see its log: kvctl logs"))
}

/// Forwards a local port to the Prometheus on an AWS cluster's nodes.
pub(crate) async fn open_prometheus(session: &Session, target: &Target, port: u16) -> Result<Exit, CommandError> {
    match target.provider()? {
        Provider::Aws => aws::open_prometheus(session, &target.request, port).await,
        _ => Err(CommandError::usage("--prometheus is for clusters in AWS")
            .hint("to configure your own Prometheus: kvctl monitoring DIR")),
    }
}

/// The processes of a context's nodes by name; empty unless they run on this machine.
pub(crate) fn local_node_processes(session: &Session, context: &ClusterContext) -> Vec<(String, ProcessRecord)> {
    if context.provider == Provider::Local.name() {
        local::process_records(session, &context.cluster)
    } else {
        Vec::new()
    }
}

/// Verifies a cluster against its specification. Without a `target`, it verifies all security groups instead.
/// `input` is the source that `--from` names; by default the running cluster is observed.
pub(crate) async fn verify(
    session: &Session,
    target: Option<&Target>,
    options: &VerifyOptions,
    input: Option<Input>,
) -> Result<Exit, CommandError> {
    let request = target.map(|target| &target.request);
    let is_default_target =
        options.provider.is_none() && target.is_some_and(|target| target.source == TargetSource::Default);
    let provider = target.map(Target::provider).transpose()?;
    let input = match (input, provider) {
        (Some(input), _) => input,
        (None, Some(Provider::Aws)) if is_default_target => {
            return verify_default_aws_cluster(session, request, options).await;
        }
        (None, Some(Provider::Aws) | None) => Input::Live,
        (None, Some(Provider::Local)) => Input::Local,
        (None, Some(Provider::Hosts)) => {
            return Err(CommandError::usage("verify supports only local and AWS clusters")
                .hint("for hosts: kvctl doctor, and kvctl cluster plan"));
        }
    };

    let provider_conflicts_with_input = match options.provider {
        Some(Provider::Local) => input != Input::Local,
        Some(Provider::Aws | Provider::Hosts) => input == Input::Local,
        None => false,
    };
    if provider_conflicts_with_input {
        return Err(CommandError::usage("--from and --provider conflict").hint("leave --provider out"));
    }
    verify::run(session, request, options, input).await
}

/// Verifies the default cluster in AWS. The user may have none, so a failure suggests commands that need no AWS.
async fn verify_default_aws_cluster(
    session: &Session,
    request: Option<&ClusterRequest>,
    options: &VerifyOptions,
) -> Result<Exit, CommandError> {
    verify::run(session, request, options, Input::Live).await.map_err(|error| {
        // A usage error needs no alternatives, except in a build without AWS, which reports its lack of AWS as one.
        if cfg!(feature = "aws") && error.exit() == Exit::Usage {
            return error;
        }

        // The commands in the existing hints get the default cluster's name. The hints added below must not get it.
        let error = error.complete(&session.ui.caller);
        session.ui.caller.reset_cluster(session.settings.context.clone());
        error.hint("to check a local cluster, which has no AWS network: kvctl verify --probe").hint(
            "to check any Terraform plan, without AWS: kvctl verify sg-rules --all-groups --from terraform-plan plan.json",
        )
    })
}

/// Turns off the deletion protection of an AWS cluster.
pub(crate) async fn unprotect(session: &Session, target: &Target) -> Result<Exit, CommandError> {
    match target.provider()? {
        Provider::Aws => aws::unprotect(session, &target.request).await,
        _ => Err(CommandError::usage("only a cluster in AWS has deletion protection")
            .hint("specify the cluster by name, or with -f cluster.yaml")),
    }
}
