//! What kvctl must know about a command before it runs: its cluster, its effect and its connections.
//!
//! No match here has a default arm, so a new command does not compile until it has declared its properties.

#![deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]

#[expect(clippy::wildcard_enum_match_arm, reason = "most commands have no dry run")]
pub(super) mod preview;
#[expect(clippy::wildcard_enum_match_arm, reason = "a command needs no alternative")]
pub(super) mod unmanaged;

use super::{
    aws, certs, cluster, compare, context, dashboard, drill, kv, node, ring, terraform, tfstate, token, verify,
};
use crate::cli::Command;
use crate::cluster::dispatch::{self, ClusterArguments, Effect, Target};
use crate::error::CommandError;
use crate::lifecycle::options::ApiAccess;
use crate::session::Session;
use crate::verify::print_failure_event;

/// The properties of one command line.
pub(crate) struct CommandProperties<'a> {
    /// The arguments that select its cluster; `None` if it works on no single cluster.
    cluster: Option<ClusterArguments<'a>>,
    pub(crate) effect: Effect,
    pub(crate) preparation: Preparation<'a>,
    pub(crate) connection_flags: ConnectionFlags,
    /// Whether silence is normal, because it runs until it is stopped or hands the terminal to another program.
    pub(crate) may_be_silent: bool,
    /// Whether a reader of `-o jsonl` may wait for an `end` event.
    has_end_event: bool,
    /// Whether it can do its work without the cluster, so that it runs even if that cannot be resolved.
    may_work_offline: bool,
}

/// The step that lets a command reach its cluster.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Preparation<'a> {
    None,
    /// Open ssh or SSM tunnels, if this part of the API is not reachable without them.
    Tunnels(ApiAccess<'a>),
    /// Open only ssh tunnels.
    SshTunnels(ApiAccess<'a>),
    /// Fetch the current tokens and certificates, if AWS holds them.
    RefreshCredentials,
}

/// A command's use of `--endpoint`, `--ca-file` and `--token-file`.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ConnectionFlags {
    /// It uses them, or needs no credentials.
    Accepted,
    /// It uses the credentials in the state directory instead.
    Ignored,
    /// It uses them only if they include an endpoint.
    NeedEndpoint,
}

impl<'a> CommandProperties<'a> {
    pub(crate) fn of(command: &'a Command) -> Self {
        match command {
            Command::Cluster(command) => Self::of_cluster(command),
            Command::Kv(command) => Self::of_kv(command),
            Command::Node(command) => Self::of_node(command),
            Command::Ring(command) => Self::of_ring(command),
            Command::Token(command) => Self::of_token(command),
            Command::Certs(command) => Self::of_certs(command),
            Command::Context(command) => Self::of_context(command),
            Command::Terraform(command) => Self::of_terraform(command),
            Command::Aws(command) => Self::of_aws(command),
            Command::Compare(command) => Self::of_compare(command),
            Command::Verify(args) => Self::of_verify(args),
            Command::Dashboard(args) => Self::of_dashboard(args),

            Command::Tfstate(
                tfstate::Command::List { .. } | tfstate::Command::Versions { .. } | tfstate::Command::Show { .. },
            ) => Self::through_api(Effect::Reads, ApiAccess::Keys),
            Command::Backup(args) if args.list => Self::without_cluster(Effect::Reads),
            // Scheduling only sets up systemd units, so it needs no tunnel.
            Command::Backup(args) if args.schedule.is_some() => {
                Self::through_api(Effect::Writes, ApiAccess::Keys).with_preparation(Preparation::None)
            }
            Command::Restore(_) => {
                Self { may_work_offline: true, ..Self::through_api(Effect::Writes, ApiAccess::Keys) }
            }
            Command::Lock(_) | Command::Backup(_) => Self::through_api(Effect::Writes, ApiAccess::Keys),
            Command::Mirror(args) => {
                let effect = if args.status || args.dry_run { Effect::Reads } else { Effect::Writes };
                Self::through_api(effect, ApiAccess::Keys).without_idle_notice_if(args.follow)
            }
            Command::ConsulProxy(_) => Self::through_api(Effect::Writes, ApiAccess::Keys).without_idle_notice(),
            Command::Repair(_) | Command::Compact(_) => Self::through_api(Effect::Writes, ApiAccess::EachNode),
            Command::Top(_) => Self::through_api(Effect::Reads, ApiAccess::Nodes(None)).without_idle_notice(),
            // The benchmark opens no SSM tunnels, because in AWS it measures the load balancer.
            Command::Bench(_) => Self::through_api(Effect::Writes, ApiAccess::EachNode)
                .with_preparation(Preparation::SshTunnels(ApiAccess::EachNode)),

            Command::RollingRestart(args) => Self::from_state(Effect::Manages, args.select()),
            Command::Drill(
                drill::Command::ZoneLoss(_)
                | drill::Command::NodeLoss(_)
                | drill::Command::Partition(_)
                | drill::Command::Pause(_),
            ) => Self::from_state(Effect::Manages, ClusterArguments::default()),
            Command::Monitoring(_) => Self::from_state(Effect::Writes, ClusterArguments::default()),
            Command::Logs(args) => Self::from_state(Effect::Reads, ClusterArguments::named(args.name.as_deref()))
                .without_idle_notice_if(args.follow),
            Command::Inventory(args) => Self::from_state(Effect::Reads, ClusterArguments::named(args.name.as_deref())),

            Command::Doctor(_) => {
                Self { connection_flags: ConnectionFlags::NeedEndpoint, ..Self::without_cluster(Effect::Reads) }
            }
            Command::Explain(_) | Command::Completions(_) | Command::Man(_) => Self::without_cluster(Effect::Reads),
            Command::Complete(_) => Self::without_cluster(Effect::Reads).without_idle_notice(),
            Command::Detach(_) | Command::Guard | Command::HelmHook(_) => Self::without_cluster(Effect::Writes),
        }
    }

    /// Selects the command's cluster, if it works on one.
    ///
    /// # Errors
    /// See [`dispatch::select_target`].
    pub(crate) fn select_target(&self, session: &mut Session) -> Result<Option<Target>, CommandError> {
        let Some(arguments) = &self.cluster else { return Ok(None) };
        match dispatch::select_target(session, arguments, self.effect) {
            Ok(target) => Ok(Some(target)),
            // The dry run of a restore or an import can check its file without a cluster.
            Err(_) if self.may_work_offline => Ok(None),
            Err(error) => {
                // With `-o jsonl`, the output must close with an `end` event even though the command never ran.
                if self.has_end_event {
                    print_failure_event(session, error.exit())?;
                }
                Err(error)
            }
        }
    }

    pub(crate) fn of_cluster(command: &'a cluster::Command) -> Self {
        match command {
            cluster::Command::Init(_) => Self::without_cluster(Effect::Writes),
            cluster::Command::List(_) | cluster::Command::Validate(_) | cluster::Command::Schema => {
                Self::without_cluster(Effect::Reads)
            }
            cluster::Command::Plan(args) => {
                Self::from_state(Effect::Reads, args.layout.select(args.name.as_deref())).with_end_event()
            }
            cluster::Command::Up(args) => {
                let cluster = args.layout.select(args.name.as_deref()).with_saved_plan(args.plan.as_deref());
                Self::from_state(manages_or_destroys(args.replaces_data()), cluster).with_end_event()
            }
            cluster::Command::Status(args) => {
                let cluster = ClusterArguments::new(args.name.as_deref(), args.file.as_deref(), args.provider);
                Self { connection_flags: ConnectionFlags::Accepted, ..Self::from_state(Effect::Reads, cluster) }
                    .with_end_event()
            }
            cluster::Command::Down(args) => {
                let cluster = ClusterArguments::new(args.name.as_deref(), args.file.as_deref(), args.provider);
                Self::from_state(manages_or_destroys(args.delete_data && !args.dry_run), cluster).with_end_event()
            }
            cluster::Command::Spec(args) => {
                let cluster = ClusterArguments::new(args.name.as_deref(), args.file.as_deref(), args.provider);
                Self::from_state(Effect::Reads, cluster)
            }
            cluster::Command::Adopt(args) => {
                let cluster = ClusterArguments::new(args.name.as_deref(), args.file.as_deref(), args.provider);
                Self::from_state(Effect::Manages, cluster).with_end_event()
            }
            cluster::Command::Unprotect(cluster::unprotect::UnprotectArgs { name, file })
            | cluster::Command::Share(cluster::share::ShareArgs { name, file, .. }) => {
                Self::from_state(Effect::Manages, ClusterArguments::new(name.as_deref(), file.as_deref(), None))
            }
        }
    }

    fn of_kv(command: &kv::Command) -> Self {
        match command {
            kv::Command::Get(_) | kv::Command::List(_) | kv::Command::Count(_) => {
                Self::through_api(Effect::Reads, ApiAccess::Keys)
            }
            kv::Command::Watch(_) => Self::through_api(Effect::Reads, ApiAccess::Keys).without_idle_notice(),
            // An export counts as `Writes`, so that an interruption, which cuts its output short, is reported.
            kv::Command::Put(_)
            | kv::Command::Increment(_)
            | kv::Command::Renew(_)
            | kv::Command::Delete(_)
            | kv::Command::Export(_) => Self::through_api(Effect::Writes, ApiAccess::Keys),
            // A dry run can check its file without a cluster.
            kv::Command::Import(_) => {
                Self { may_work_offline: true, ..Self::through_api(Effect::Writes, ApiAccess::Keys) }
            }
        }
    }

    /// Ring changes wait for the cluster's lock (`Manages`). A shell may change anything, but takes no lock (`Writes`).
    fn of_node(command: &node::Command) -> Self {
        match command {
            node::Command::List => Self::through_api(Effect::Reads, ApiAccess::AnyNode),
            node::Command::Add(_)
            | node::Command::Drain(_)
            | node::Command::Undrain(_)
            | node::Command::Decommission(_)
            | node::Command::Replace(_) => Self::through_api(Effect::Manages, ApiAccess::AnyNode),
            node::Command::Stop(_) | node::Command::Start(_) => {
                Self::from_state(Effect::Manages, ClusterArguments::default())
            }
            node::Command::Shell(_) => {
                Self::from_state(Effect::Writes, ClusterArguments::default()).without_idle_notice()
            }
        }
    }

    fn of_ring(command: &ring::Command) -> Self {
        let effect = match command {
            ring::Command::Show(_) | ring::Command::History(_) => Effect::Reads,
            // Unlike `Manages`, `Writes` does not wait for the cluster's lock. These commands must not, because the
            // lock's holder may itself be waiting for the rebalance that they end.
            ring::Command::Abort(_) | ring::Command::ForceRecover(_) => Effect::Writes,
            ring::Command::Resume(_) => Effect::Manages,
        };
        Self::through_api(effect, ApiAccess::AnyNode)
    }

    fn of_token(command: &'a token::Command) -> Self {
        let (effect, cluster) = match command {
            token::Command::Generate(_) => return Self::without_cluster(Effect::Writes),
            token::Command::List => (Effect::Reads, ClusterArguments::default()),
            token::Command::Create(_)
            | token::Command::Update(_)
            | token::Command::Rotate(_)
            | token::Command::Revoke(_) => (Effect::Manages, ClusterArguments::default()),
            token::Command::Apply(args) => (Effect::Manages, ClusterArguments::of_token_file(&args.file)),
        };
        // The command opens its own tunnels, because it can do without them.
        Self { connection_flags: ConnectionFlags::Accepted, ..Self::from_state(effect, cluster) }
    }

    fn of_certs(command: &certs::Command) -> Self {
        let effect = match command {
            certs::Command::Show => Effect::Reads,
            certs::Command::Renew(_)
            | certs::Command::RotateCa { .. }
            | certs::Command::RotateKeyring { .. }
            | certs::Command::Sync { .. } => Effect::Manages,
        };
        Self::from_state(effect, ClusterArguments::default()).with_preparation(Preparation::RefreshCredentials)
    }

    fn of_context(command: &context::Command) -> Self {
        Self::without_cluster(match command {
            context::Command::Show(_) | context::Command::List => Effect::Reads,
            context::Command::Use(_) | context::Command::Add(_) | context::Command::Delete(_) => Effect::Writes,
        })
    }

    pub(crate) fn of_aws(command: &'a aws::Command) -> Self {
        let aws::Command::Policy(args) = command;
        Self::from_state(Effect::Reads, ClusterArguments::in_aws(args.name.as_deref(), args.file.as_deref()))
    }

    pub(crate) fn of_compare(command: &'a compare::Command) -> Self {
        let compare::Command::Engines(args) = command;
        let cluster = ClusterArguments::in_aws(args.name.as_deref(), args.file.as_deref());
        Self::from_state(Effect::Reads, cluster).with_end_event()
    }

    pub(crate) fn of_terraform(command: &'a terraform::Command) -> Self {
        let (effect, cluster) = match command {
            // `Writes` covers any change that does not need the cluster's lock, including one to local files.
            terraform::Command::Vars(args) => (Effect::Writes, args.which.select(args.name.as_deref())),
            terraform::Command::Bootstrap(args) => (Effect::Writes, args.which.select(args.name.as_deref())),
            terraform::Command::Plan(args) => (Effect::Writes, args.which.select(args.name.as_deref())),
            // `apply` may create the cluster, so it need not exist yet.
            terraform::Command::Apply(args) => (
                Effect::Manages,
                args.which.select(args.name.as_deref()).with_saved_plan(args.plan.as_deref()).or_new(),
            ),
            terraform::Command::Destroy(args) => {
                let effect = manages_or_destroys(args.delete_data && !args.dry_run);
                (effect, args.which.select(args.name.as_deref()))
            }
            terraform::Command::Unlock(args) => (Effect::Manages, args.which.select(args.name.as_deref())),
        };
        Self::from_state(effect, cluster).without_idle_notice().with_end_event()
    }

    pub(crate) fn of_verify(args: &'a verify::VerifyArgs) -> Self {
        let effect = if args.fix || args.undo.is_some() { Effect::Manages } else { Effect::Reads };
        let checks_whole_account = args.all_groups;
        let checks_plan_changes = args.changes;
        let properties = if checks_whole_account || checks_plan_changes {
            Self::without_cluster(effect)
        } else {
            Self::from_state(effect, args.select())
        };
        properties.without_idle_notice_if(args.watch).with_end_event()
    }

    fn of_dashboard(args: &'a dashboard::DashboardArgs) -> Self {
        let name = args.name.as_deref();
        let cluster = ClusterArguments::named(name);
        let properties = if args.prometheus {
            Self::from_state(Effect::Reads, cluster)
        } else {
            Self { cluster: Some(cluster), ..Self::through_api(Effect::Reads, ApiAccess::Nodes(name)) }
        };
        properties.without_idle_notice()
    }

    fn without_cluster(effect: Effect) -> Self {
        Self {
            cluster: None,
            effect,
            preparation: Preparation::None,
            connection_flags: ConnectionFlags::Accepted,
            may_be_silent: false,
            has_end_event: false,
            may_work_offline: false,
        }
    }

    /// A command that calls the API of its context.
    fn through_api(effect: Effect, access: ApiAccess<'a>) -> Self {
        Self { cluster: Some(ClusterArguments::of_context()), ..Self::without_cluster(effect) }
            .with_preparation(Preparation::Tunnels(access))
    }

    /// A command that works from the cluster's state directory.
    fn from_state(effect: Effect, cluster: ClusterArguments<'a>) -> Self {
        Self { cluster: Some(cluster), connection_flags: ConnectionFlags::Ignored, ..Self::without_cluster(effect) }
    }

    fn with_preparation(self, preparation: Preparation<'a>) -> Self {
        Self { preparation, ..self }
    }

    fn with_end_event(self) -> Self {
        Self { has_end_event: true, ..self }
    }

    fn without_idle_notice(self) -> Self {
        Self { may_be_silent: true, ..self }
    }

    fn without_idle_notice_if(self, may_be_silent: bool) -> Self {
        Self { may_be_silent, ..self }
    }
}

fn manages_or_destroys(loses_data: bool) -> Effect {
    if loses_data { Effect::Destroys } else { Effect::Manages }
}
