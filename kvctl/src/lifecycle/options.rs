//! The options of the operations that every provider implements, as plain data.
//!
//! Commands build them from their flags. Nothing here knows clap.

use std::path::PathBuf;
use std::time::Duration;

use infra::plan::ReplacementRequest;
use infra::topology::NodeName;

use super::plan::PlanReview;
use crate::context::AwsEngine;
use crate::context::{ClusterContext, Contexts};
use crate::session::Session;
use crate::state::certificate_plan::CertificatePlan;

/// The engine and the external binaries given on the command line.
#[derive(Debug, Clone, Default)]
pub(crate) struct ToolOptions {
    /// AWS only. The default is the engine that the context records.
    pub(crate) engine: Option<AwsEngine>,
    pub(crate) terraform: Option<PathBuf>,
    pub(crate) ansible: Option<PathBuf>,
}

impl ToolOptions {
    /// Returns those of `kvctl terraform`.
    pub(crate) const fn of_terraform(terraform: Option<PathBuf>) -> Self {
        Self { engine: Some(AwsEngine::Terraform), terraform, ansible: None }
    }
}

/// Options of `cluster up`, and of `cluster plan`, which is its dry run.
#[derive(Debug, Clone, Default)]
pub(crate) struct UpOptions {
    pub(crate) tools: ToolOptions,
    /// The daemon's binary, if one was named.
    pub(crate) kvnode: Option<PathBuf>,
    pub(crate) dry_run: bool,
    /// Leave the current context selected.
    pub(crate) keep_context: bool,
    /// Where a dry run saves its plan.
    pub(crate) out: Option<PathBuf>,
    pub(crate) review: PlanReview,
    /// Revoke the tokens that the file does not declare.
    pub(crate) prune_tokens: bool,
    /// AWS only: instances and volumes to replace.
    pub(crate) replacements: ReplacementRequest,
    /// AWS only: make only the repairs that need no person.
    pub(crate) repair_only: bool,
    /// AWS only: allow changes that stop the cluster.
    pub(crate) accept_outage: bool,
    /// AWS only: send no dry runs and check no quotas before the first change.
    pub(crate) skip_preflight: bool,
    /// Move data even to a node that is down or too small.
    pub(crate) accept_risk: bool,
    /// Start an empty store if the cluster has lost all its data.
    pub(crate) start_empty: bool,
    /// With `--restore-from`, the command that finishes the restore if this one does not.
    pub(crate) restore_command: Option<String>,
    /// Each provider has its own default.
    pub(crate) timeout: Option<Duration>,
}

impl UpOptions {
    /// Whether the plan is saved, or compared with a saved one.
    pub(crate) const fn is_reviewed(&self) -> bool {
        self.out.is_some() || self.review.saved.is_some()
    }
}

/// Options of `cluster down`.
#[derive(Debug)]
pub(crate) struct DownOptions {
    pub(crate) tools: ToolOptions,
    pub(crate) delete_data: bool,
    pub(crate) dry_run: bool,
    /// Hosts only: whether hosts that cannot be reached are given up.
    pub(crate) skip_unreachable: bool,
    /// Local only: the time between SIGTERM and SIGKILL.
    pub(crate) grace: Duration,
    /// Each provider has its own default.
    pub(crate) timeout: Option<Duration>,
}

/// Options of `cluster adopt`.
#[derive(Debug)]
pub(crate) struct AdoptOptions {
    /// The engine that takes the cluster over.
    pub(crate) engine: AwsEngine,
    pub(crate) terraform: Option<PathBuf>,
    /// The daemon's binary, if one was named.
    pub(crate) kvnode: Option<PathBuf>,
    pub(crate) dry_run: bool,
    /// Each provider has its own default.
    pub(crate) timeout: Option<Duration>,
}

/// Options of `cluster share`. Without `fetch` or `stop` it publishes.
#[derive(Debug)]
pub(crate) struct ShareOptions {
    pub(crate) fetch: bool,
    pub(crate) stop: bool,
    pub(crate) kms_key: Option<String>,
}

/// Options of `kvctl terraform`.
#[derive(Debug)]
pub(crate) struct TerraformOptions {
    pub(crate) terraform: Option<PathBuf>,
    pub(crate) step: TerraformStep,
}

impl TerraformOptions {
    pub(crate) fn tools(&self) -> ToolOptions {
        ToolOptions::of_terraform(self.terraform.clone())
    }

    /// Returns the options of `cluster down --engine terraform`. The caller overrides those that its flags set.
    pub(crate) fn as_down(&self) -> DownOptions {
        DownOptions {
            tools: self.tools(),
            delete_data: false,
            dry_run: false,
            skip_unreachable: false,
            grace: Duration::ZERO,
            timeout: None,
        }
    }
}

/// One subcommand of `kvctl terraform`, other than `plan` and `apply`.
#[derive(Debug, Clone)]
pub(crate) enum TerraformStep {
    Variables { kvnode: Option<PathBuf>, out: Option<PathBuf> },
    Bootstrap { dry_run: bool },
    Destroy { delete_data: bool, dry_run: bool, timeout: Duration },
    Unlock { id: String },
}

/// The part of the API that a command calls. In AWS it decides whether tunnels are needed, and how many.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ApiAccess<'a> {
    /// The nodes of the named context, or of the current one. In a large cluster, some of them are enough.
    Nodes(Option<&'a str>),
    /// Every node, because each has work of its own to do.
    EachNode,
    /// Any one node.
    AnyNode,
    /// Only keys, which a load balancer forwards.
    Keys,
}

impl ApiAccess<'_> {
    /// Returns the context to connect to, and its name. Errors are ignored, because the command reports them.
    pub(crate) fn context(self, session: &Session) -> Option<(String, ClusterContext)> {
        match self {
            Self::Nodes(Some(name)) => Contexts::load(&session.settings.state_dir).ok()?.contexts.remove_entry(name),
            _ => session.context().ok(),
        }
    }
}

/// The credentials that a command changes in the cluster's directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum AffectedCredentials {
    /// The list of tokens.
    Tokens,
    /// Certificates of these nodes.
    Certificates(Vec<NodeName>),
    /// The load balancer's certificate.
    Balancer,
    /// The CA bundle and the gossip keyring.
    Trust,
    Several(Vec<Self>),
}

impl AffectedCredentials {
    /// Combines `others` with the certificates that `plan` issues: the nodes', and the load balancer's if there is one.
    pub(crate) fn of_plan(plan: &CertificatePlan<'_>, others: &[Self]) -> Self {
        let nodes = Self::Certificates(plan.nodes.iter().map(|planned| planned.node.clone()).collect());
        let mut affected = others.to_vec();
        affected.push(nodes);
        if plan.balancer.is_some() {
            affected.push(Self::Balancer);
        }
        Self::Several(affected)
    }
}
