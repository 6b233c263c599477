//! `kvctl aws`: prints the IAM policies that must exist before kvctl can work in an account.
//!
//! The output depends only on cluster.yaml; AWS is not called. `cluster plan` checks what an account really allows.

use std::path::PathBuf;

use infra::desired::{MAX_POLICY_LENGTH, PolicyPart, writes_unbounded_roles};

use crate::aws::definition as aws_definition;
use crate::cluster::dispatch::Target;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::ui::OutputMode;

/// The subcommands of `kvctl aws`.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Print the IAM policy that an operator of the cluster needs
    #[command(after_help = "Examples:
  kvctl aws policy -f cluster.yaml > policy.json
  kvctl aws policy -f cluster.yaml --part read-only
  kvctl aws policy -f cluster.yaml --role nodes --trust")]
    Policy(PolicyArgs),
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum IamRoleArg {
    /// The role in `instance_profile`
    Nodes,
    /// The role in `flow_log_role`
    FlowLogs,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum PolicyPartArg {
    /// status, plan and verify, without secrets; the other parts add to this one
    ReadOnly,
    /// Plans with Terraform, which reads its state and the nodes' secrets
    TerraformPlan,
    /// Daily operation: instances, volumes, tokens, certificates, backups and shells
    Operate,
    /// The shared CA key and admin token, which operators of a shared cluster need
    Secrets,
    /// Changes of zones, firewall rules and the load balancer
    Network,
    /// The first up, and down: roles, buckets and the VPC
    Setup,
}

impl From<PolicyPartArg> for PolicyPart {
    fn from(part: PolicyPartArg) -> Self {
        match part {
            PolicyPartArg::ReadOnly => Self::ReadOnly,
            PolicyPartArg::TerraformPlan => Self::TerraformPlan,
            PolicyPartArg::Operate => Self::Operate,
            PolicyPartArg::Secrets => Self::Secrets,
            PolicyPartArg::Network => Self::Network,
            PolicyPartArg::Setup => Self::Setup,
        }
    }
}

/// Print the policy that an operator of the cluster needs, ready to be attached.
#[derive(Debug, clap::Args)]
pub struct PolicyArgs {
    /// Name of the cluster [default: that of the context, else the default network]
    #[arg(value_name = "NAME")]
    pub name: Option<String>,
    /// Cluster specification file
    #[arg(short, long, value_name = "CLUSTER.YAML")]
    pub file: Option<PathBuf>,
    /// Print one of the least-privilege policies [default: one policy for every command]
    #[arg(long, value_enum, conflicts_with = "role")]
    part: Option<PolicyPartArg>,
    /// Also allow the key of `cluster share --kms-key`, and secrets that were shared in Parameter Store
    #[arg(long)]
    pub shared: bool,
    /// Print the policy that an existing role needs instead
    #[arg(long, value_enum, conflicts_with = "shared")]
    role: Option<IamRoleArg>,
    /// Print the role's trust policy instead of its permissions
    #[arg(long, requires = "role")]
    trust: bool,
}

/// Runs `kvctl aws`.
///
/// # Errors
/// The cluster is not known, or the file cannot be read.
pub(crate) fn run(session: &Session, target: &Target, command: &Command) -> Result<Exit, CommandError> {
    let Command::Policy(args) = command;
    let target = aws_definition::resolve(session, &target.request)?;
    let policy = match args.role {
        Some(IamRoleArg::Nodes) => target.role_policy(aws_definition::IamRole::Nodes, args.trust)?,
        Some(IamRoleArg::FlowLogs) => target.role_policy(aws_definition::IamRole::FlowLogs, args.trust)?,
        None => operator_policy(session, &target, args),
    };
    match session.settings.output {
        OutputMode::Jsonl => session.ui.json_line(&policy)?,
        OutputMode::Table | OutputMode::Json => session.ui.json(&policy)?,
    }
    Ok(Exit::Ok)
}

/// Returns the operator's policy, and says on standard error what to know before attaching it.
fn operator_policy(session: &Session, target: &aws_definition::AwsTarget, args: &PolicyArgs) -> serde_json::Value {
    let part = args.part.map(PolicyPart::from);
    let policy = target.operator_policy(part, args.shared);

    if let Some(overlap) = target.network.name_overlap() {
        session.ui.warn(format!("{overlap}; `cluster up` refuses this name for a new cluster"));
    }
    if part.is_none() {
        session.ui.note("this policy covers setup and deletion too; for daily or read-only use, see --part");
    }
    if matches!(part, None | Some(PolicyPart::Setup)) && writes_unbounded_roles(&target.network) {
        session.ui.warn(
            "this policy can give the cluster's roles any permission in the account; to limit that, set \
             permissions_boundary in cluster.yaml",
        );
    }

    let length = policy.to_string().len();
    if length > MAX_POLICY_LENGTH {
        let alternative = if part.is_none() { ", or print smaller ones with --part" } else { "" };
        session.ui.warn(format!(
            "this policy has {length} characters, and a managed policy may have {MAX_POLICY_LENGTH}; make it a role's \
             inline policy{alternative}"
        ));
    }

    policy
}
