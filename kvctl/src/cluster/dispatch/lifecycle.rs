//! Routes `cluster plan`, `up`, `down`, `status`, `spec`, `adopt` and `share` to the provider of the cluster.
//!
//! An option that belongs to another provider is refused here, before any cluster is changed.

use infra::spec::Specification;

use super::inspect::require_admin_token;
use super::target::{Location, Target};
use super::unused_input::{check_given_token, warn_of_unused_settings};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::health::remote;
use crate::lifecycle::layout::Provider;
use crate::lifecycle::options::{
    AdoptOptions, DownOptions, ShareOptions, TerraformOptions, TerraformStep, ToolOptions, UpOptions,
};
use crate::lifecycle::plan::ClusterPlan;
use crate::lifecycle::up_report::{UpOutcome, with_end_event};
use crate::session::Session;
use crate::state::ClusterDir;
use crate::{aws, hosts, local};

/// Returns the provider's part of what [`up`] would do.
pub(crate) async fn plan(session: &Session, target: &Target, options: &UpOptions) -> Result<ClusterPlan, CommandError> {
    let (session, provider) = prepare_up(session, target, options)?;
    match provider {
        Provider::Local => local::plan(&session, &target.request, options).await,
        Provider::Hosts => hosts::plan(&session, &target.request, options).await,
        Provider::Aws => aws::plan(&session, &target.request, options).await,
    }
}

fn check_node_settings(session: &Session, target: &Target) -> Result<(), CommandError> {
    let Some(file) = &target.request.file else { return Ok(()) };
    for warning in file.check_node_settings()? {
        session.ui.warn(format!("warning: {warning}"));
    }
    Ok(())
}

/// Runs one step of the Terraform engine.
pub(crate) async fn terraform(
    session: &Session,
    target: &Target,
    options: &TerraformOptions,
) -> Result<Exit, CommandError> {
    if matches!(options.step, TerraformStep::Variables { .. }) {
        warn_of_unused_settings(session, target);
    }
    aws::terraform(session, &target.request, options).await
}

/// Runs the provider's part of `cluster up`. After an interruption a second call resumes.
pub(crate) async fn up(session: &Session, target: &Target, options: &UpOptions) -> Result<UpOutcome, CommandError> {
    let (session, provider) = prepare_up(session, target, options)?;
    let result = match provider {
        Provider::Local => local::up(&session, &target.request, options).await,
        Provider::Hosts => hosts::up(&session, &target.request, options).await,
        Provider::Aws => aws::up(&session, &target.request, options).await,
    };
    match result {
        Err(error) if options.keep_context => Err(session.ui.caller.repeat_for_up(error, "--keep-context")),
        result => result,
    }
}

/// Runs `cluster up --repair-only`, which only AWS has.
pub(crate) async fn repair(session: &Session, target: &Target, options: &UpOptions) -> Result<Exit, CommandError> {
    let (session, _) = prepare_up(session, target, options)?;
    aws::repair(&session, &target.request, options).await
}

/// Runs `plan` or `up`, and ends the events that only a cluster in AWS prints with `-o jsonl`.
pub(crate) async fn with_provider_end_event(
    session: &Session,
    target: &Target,
    command: impl Future<Output = Result<Exit, CommandError>>,
) -> Result<Exit, CommandError> {
    if target.provider()? == Provider::Aws { with_end_event(session, command).await } else { command.await }
}

/// Checks the options of `up` or of its dry run, and returns the session for the provider.
fn prepare_up(session: &Session, target: &Target, options: &UpOptions) -> Result<(Session, Provider), CommandError> {
    let mut session = session.clone();
    session.settings.keep_context = options.keep_context;
    session.accepts_risk = options.accept_risk;
    session.starts_empty = options.start_empty;

    let provider = target.provider()?;
    if !options.repair_only {
        check_node_settings(&session, target)?;
    }
    warn_of_unused_settings(&session, target);
    if !options.dry_run {
        // Start nothing that could not be recorded.
        ClusterDir::ensure_dir(&session.settings.state_dir)?;
    }

    let restarts_nodes =
        target.request.file.as_ref().is_some_and(|file| file.node_settings.is_some() || file.version.is_some());
    let aws_only = [
        (!options.replacements.instances.is_empty(), "--replace-instance", "leave it out"),
        (!options.replacements.volumes.is_empty(), "--replace-volume", "leave it out"),
        (options.replacements.refresh_image, "--refresh-image", "leave it out"),
        (options.replacements.install_jobs, "--install-jobs", "leave it out"),
        (options.repair_only, "--repair-only", "give the cluster's file with -f, or leave it out"),
        (options.accept_outage && !restarts_nodes, "--accept-outage of up", "leave it out"),
        (options.skip_preflight, "--skip-preflight", "leave it out"),
    ];
    refuse_foreign_options(provider, &options.tools, &aws_only)?;
    require_admin_token(&session, target)?;
    Ok((session, provider))
}

/// Returns the name of the cluster that [`up`] builds, and a session for restoring a backup into it.
pub(crate) fn restore_session(session: &Session, target: &Target) -> Result<(String, Session), CommandError> {
    if !session.settings.reach.is_empty() {
        return Err(CommandError::usage("--restore-from cannot be used with another endpoint, CA or token")
            .hint("nothing was changed; remove those options and their environment variables"));
    }
    if target.provider()? == Provider::Aws {
        return aws::restore_session(session, &target.request);
    }
    let name = target.request.cluster_name()?.to_string();
    let mut session = session.clone();
    session.settings.context = Some(name.clone());
    Ok((name, session))
}

/// Stops a cluster, and deletes its data if asked to.
pub(crate) async fn down(session: &Session, target: &Target, options: &DownOptions) -> Result<Exit, CommandError> {
    let provider = target.provider()?;
    if options.delete_data && !options.dry_run {
        // The context is deleted last, so check first that it can be.
        ClusterDir::ensure_dir(&session.settings.state_dir)?;
    }
    refuse_foreign_options(provider, &options.tools, &[])?;
    if options.skip_unreachable && provider != Provider::Hosts {
        return Err(CommandError::usage("--skip-unreachable is for clusters on hosts").hint("leave it out"));
    }
    let result = match provider {
        Provider::Local => local::down(session, &target.request, options).await,
        Provider::Hosts => hosts::down(session, &target.request, options).await,
        Provider::Aws => aws::down(session, &target.request, options).await,
    };
    result.map_err(|error| if options.delete_data { session.ui.caller.keep_deleting_data(error) } else { error })
}

/// Reports the health of a cluster, also of one that is known only by its API.
pub(crate) async fn status(session: &Session, target: &Target) -> Result<Exit, CommandError> {
    // `--provider` asks for a managed cluster, so with it `target.provider()` below refuses an API-only one.
    if let Location::ApiOnly(context) = &target.location
        && target.request.layout.provider.is_none()
    {
        return remote::status(session, context).await;
    }
    let provider = target.provider()?;
    // If the admin token is lost but the user has given another, this check has already printed the status.
    if let Some(exit) = check_given_token(session, target).await? {
        return Ok(exit);
    }
    require_admin_token(session, target)?;
    match provider {
        Provider::Local => local::status(session, &target.request).await,
        Provider::Hosts => hosts::status(session, &target.request).await,
        Provider::Aws => aws::status(session, &target.request).await,
    }
}

/// Returns the specification that [`up`] has last applied to a cluster, or has begun to apply.
pub(crate) async fn specification(session: &Session, target: &Target) -> Result<Specification, CommandError> {
    let recorded = &target.request.without_changes();
    Ok(match target.provider()? {
        Provider::Local => {
            // Loading refuses a cluster that does not exist.
            local::load_existing(session, recorded)?;
            let (_, topology) = local::desired_layout(session, recorded)?;
            Specification::Local(topology)
        }
        Provider::Hosts => Specification::Hosts(Box::new(hosts::resolve(session, recorded)?.desired)),
        // A machine that does not know the cluster needs the file to find its state.
        Provider::Aws => Specification::Aws(Box::new(Box::pin(aws::recorded_network(session, &target.request)).await?)),
    })
}

/// Moves an AWS cluster to the other engine.
pub(crate) async fn adopt(session: &Session, target: &Target, options: &AdoptOptions) -> Result<Exit, CommandError> {
    match target.provider()? {
        Provider::Aws => aws::adopt(session, &target.request, options).await,
        _ => Err(CommandError::usage("only a cluster in AWS can switch between the SDK and Terraform")
            .hint("specify the AWS cluster by name, or with -f cluster.yaml")),
    }
}

/// Publishes, fetches or withdraws the shared secrets of an AWS cluster.
pub(crate) async fn share(session: &Session, target: &Target, options: &ShareOptions) -> Result<Exit, CommandError> {
    match target.provider()? {
        Provider::Aws => aws::share(session, &target.request, options).await,
        _ => Err(CommandError::usage("only a cluster in AWS can be shared")
            .hint("specify the cluster by name, or with -f cluster.yaml")),
    }
}

/// Rejects options of other providers. `aws_only` lists further AWS options as (was given, name, hint).
fn refuse_foreign_options(
    provider: Provider,
    tools: &ToolOptions,
    aws_only: &[(bool, &str, &str)],
) -> Result<(), CommandError> {
    if provider == Provider::Aws {
        return Ok(());
    }
    if tools.engine.is_some() || tools.terraform.is_some() {
        return Err(CommandError::usage("--engine and --terraform are for clusters in AWS")
            .hint("specify the provider: --provider aws, or -f cluster.yaml"));
    }
    if let Some((_, option, hint)) = aws_only.iter().find(|(given, ..)| *given) {
        return Err(CommandError::usage(format!("{option} is for clusters in AWS")).hint(*hint));
    }
    if provider == Provider::Local && tools.ansible.is_some() {
        return Err(CommandError::usage("--ansible is for clusters on hosts")
            .hint("specify the provider: --provider hosts, or -f cluster.yaml"));
    }
    Ok(())
}
