//! The state that a command runs with: settings, output, the selected context and clients for its cluster.
//!
//! There is one session per invocation. It reads files only when a command needs a context or a client.

use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use infra::topology::ClusterName;
use kvclient::{Client, Trust};

use crate::advice::Grammar;
use crate::context::selection::{Selection, SelectionInput, TargetSource, select};
use crate::context::{ClusterContext, Contexts, REMOTE};
use crate::error::CommandError;
use crate::exit_code::Exit;
pub(crate) use crate::interruption::Interruption;
use crate::routes;
use crate::settings::Settings;
use crate::state::{ClusterDir, secrets};
use crate::ui::{OutputMode, Ui};

/// Maximum size of a certificate or token file.
const MAX_SECRET_BYTES: u64 = 256 * 1024;

/// The state of one kvctl invocation.
#[derive(Debug, Clone)]
pub struct Session {
    pub settings: Settings,
    pub ui: Ui,
    pub interruption: Interruption,
    /// Tunnel endpoints of AWS nodes: their host names, with local ports.
    tunnel_endpoints: Arc<OnceLock<Vec<String>>>,
    /// Whether `cluster up` may move data to a node that is down or too small.
    pub(crate) accepts_risk: bool,
    /// Whether `cluster up` may start an empty store in the place of lost data.
    pub(crate) starts_empty: bool,
    /// Whether its requests say that they belong to a restore, so that a closed cluster serves them.
    is_restoring: bool,
    /// The region and profile of the AWS cluster that the command is about to create, which has no context yet.
    #[cfg(feature = "aws")]
    pub(crate) aws_access: Option<(String, Option<String>)>,
}

impl Session {
    pub(crate) fn new(grammar: Grammar, settings: Settings) -> Self {
        let ui = Ui::new(grammar, &settings);
        let interruption = ui.interruption.clone();
        Self {
            ui,
            settings,
            interruption,
            tunnel_endpoints: Arc::default(),
            accepts_risk: false,
            starts_empty: false,
            is_restoring: false,
            #[cfg(feature = "aws")]
            aws_access: None,
        }
    }

    /// Returns a copy for looking at a cluster without making it the subject of this session's hints.
    pub(crate) fn detached(&self) -> Self {
        let mut copy = self.clone();
        copy.ui.caller = self.ui.caller.detached();
        copy.tunnel_endpoints = Arc::default();
        copy
    }

    /// Returns a copy that connects only as a context says.
    pub(crate) fn without_overrides(&self) -> Self {
        let mut copy = self.clone();
        copy.settings.reach = Default::default();
        copy
    }

    /// Routes requests to the AWS cluster through these local tunnel endpoints.
    #[cfg(feature = "aws")]
    pub(crate) fn set_tunnel_endpoints(&self, endpoints: Vec<String>) {
        // A command opens its tunnels only once.
        let _first = self.tunnel_endpoints.set(endpoints);
    }

    /// Whether the output is machine-readable.
    #[must_use]
    pub(crate) fn is_machine_readable(&self) -> bool {
        self.settings.output != OutputMode::Table
    }

    /// Prints `document` in the selected JSON format, or calls `print_text`.
    pub(crate) fn print_result(
        &self,
        document: &impl serde::Serialize,
        print_text: impl FnOnce(&Ui) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        match self.settings.output {
            OutputMode::Table => print_text(&self.ui),
            OutputMode::Json => self.ui.json(document),
            OutputMode::Jsonl => self.ui.json_line(document),
        }
    }

    /// Returns the selected context and its name, with the connection overrides applied. Also sets in the UI which
    /// cluster its suggested commands must refer to.
    ///
    /// # Errors
    /// No context is selected, or the named one does not exist.
    pub(crate) fn context(&self) -> Result<(String, ClusterContext), CommandError> {
        let contexts = Contexts::load(&self.settings.state_dir)?;
        let named = self.settings.context.as_deref();
        let found = contexts.find(named);
        let overrides = &self.settings.reach;
        if overrides.is_empty() {
            let (name, context) = found?;
            self.ui.caller.set_cluster(name);
            return Ok((name.to_owned(), context.clone()));
        }

        // The overrides may be complete without a context, but one that was named must exist.
        let base = if named.is_some() { Some(found?) } else { found.ok() };
        // Suggested commands refer to the context's cluster, unless another CA shows that a different one is meant.
        if overrides.ca_file.is_none()
            && let Some((name, _)) = base
        {
            self.ui.caller.set_cluster(name);
        }
        overrides.apply_to(base)
    }

    /// Returns the target cluster's context if this machine knows the cluster only through its API. The target is
    /// `named`, or else given by the connection options, or else the selected context.
    ///
    /// # Errors
    /// The connection options are incomplete, or conflict with `named`.
    pub(crate) fn api_only(&self, named: Option<&str>) -> Result<Option<(String, ClusterContext)>, CommandError> {
        let contexts = Contexts::load(&self.settings.state_dir)?;
        let selection = self.select(&contexts, named)?;
        if selection.provider.is_some() {
            return Ok(None);
        }
        self.api_context(&contexts, &selection).map(Some)
    }

    /// Returns the cluster that a command would choose with this session's options and at most a cluster's name.
    pub(crate) fn select(&self, contexts: &Contexts, name: Option<&str>) -> Result<Selection, CommandError> {
        select(&SelectionInput { name, ..self.settings.selection_input() }, contexts, contexts)
    }

    /// Returns the name and the context of a selected cluster that is known only by its API.
    pub(crate) fn api_context(
        &self,
        contexts: &Contexts,
        selection: &Selection,
    ) -> Result<(String, ClusterContext), CommandError> {
        if selection.source == TargetSource::Endpoint {
            return self.context();
        }
        let (name, context) = contexts.find(Some(&selection.label))?;
        self.ui.caller.set_cluster(name);
        Ok((name.to_owned(), context.clone()))
    }

    /// A client of the chosen cluster.
    ///
    /// # Errors
    /// No context, or its files cannot be used.
    pub(crate) fn client(&self, timeout: Duration) -> Result<Client, CommandError> {
        self.client_of(&self.context()?.1, timeout)
    }

    /// Returns a client that reaches the nodes directly. `what` names the operation in the error.
    ///
    /// # Errors
    /// See [`Session::client`]. Also fails if only a load balancer is reachable, which forwards only key requests.
    pub(crate) fn client_of_nodes(&self, timeout: Duration, what: &str) -> Result<Client, CommandError> {
        let (name, context) = self.context()?;
        if context.aws.is_some() && self.tunnel_endpoints.get().is_none() {
            let message = format!(
                "the load balancer of {name} forwards only key requests, but {what} needs a connection to the nodes"
            );
            return Err(
                CommandError::usage(message).hint("use a kvctl with AWS support, which opens tunnels: make aws")
            );
        }
        self.client_of(&context, timeout)
    }

    /// Returns a session whose requests a closed cluster serves.
    pub(crate) fn restoring(self) -> Self {
        Self { is_restoring: true, ..self }
    }

    /// A client of a context's cluster.
    ///
    /// # Errors
    /// The context's CA or token file cannot be used.
    pub(crate) fn client_of(&self, context: &ClusterContext, timeout: Duration) -> Result<Client, CommandError> {
        let config = self.config_without_token(context)?;
        let config = kvclient::Config { token: Some(read_token(context)?), timeout, ..config };
        let client = Client::new(&config).map_err(|error| CommandError::unusable(&context.ca_file, &error))?;
        let client = client.following_files(&context.ca_file, &context.token_file);
        Ok(if self.is_restoring { client.restoring() } else { client })
    }

    /// Returns the endpoints and the CA of a context's cluster. It does not read the token file.
    pub(crate) fn config_without_token(&self, context: &ClusterContext) -> Result<kvclient::Config, CommandError> {
        let ca_pem = read_ca(context)?;
        // Tunnels to nodes in AWS, once this session has opened them, replace the context's own endpoints.
        let tunnels = if context.aws.is_some() { self.tunnel_endpoints.get() } else { None };
        let endpoints = tunnels.unwrap_or(&context.endpoints).iter().map(|endpoint| routes::resolve(endpoint));
        let mut config = kvclient::Config::new(endpoints.collect(), ca_pem, None);
        // A tunnel listens on this machine, so the host name in its endpoint must resolve to the loopback address.
        config.names = tunnels.into_iter().flatten().filter_map(|endpoint| loopback_mapping(endpoint)).collect();
        Ok(config)
    }

    /// Returns the directory of a local cluster.
    #[must_use]
    pub(crate) fn folder(&self, cluster: &ClusterName) -> ClusterDir {
        ClusterDir::new(&self.settings.state_dir, cluster)
    }
}

/// The error of a command that needs more of a cluster than its API.
pub(crate) fn api_only_error(name: &str) -> CommandError {
    CommandError::usage(format!(
        "this machine knows {name} only by its API, but this command needs its state directory or its hosts"
    ))
    .hint("nothing was changed; if kvctl created the cluster, run the command on the machine that did")
    .hint("these commands work from here: kvctl cluster status, kvctl doctor, kvctl node list, kvctl ring show, kvctl bench")
}

/// Maps an endpoint's host name to 127.0.0.1.
pub(crate) fn loopback_mapping(endpoint: &str) -> Option<(String, IpAddr)> {
    let (name, _port) = endpoint.strip_prefix("https://")?.split_once(':')?;
    Some((name.to_owned(), Ipv4Addr::LOCALHOST.into()))
}

/// Reads a context's trusted certificates (PEM) and token.
///
/// # Errors
/// A file is missing or cannot be read: exit 15.
pub fn read_secrets(context: &ClusterContext) -> Result<(Vec<u8>, String), CommandError> {
    Ok((read_ca(context)?, read_token(context)?))
}

fn read_ca(context: &ClusterContext) -> Result<Vec<u8>, CommandError> {
    let trust = Trust::parse(&context.ca_file);
    let ca_file_content = match trust.file() {
        Some(file) => {
            text_file::read_bytes(file, MAX_SECRET_BYTES).map_err(|error| unreadable(context, file, &error))?
        }
        // The context trusts only the system's roots, which `to_pem` adds.
        None => Vec::new(),
    };
    Ok(trust.to_pem(&ca_file_content))
}

fn read_token(context: &ClusterContext) -> Result<String, CommandError> {
    let path = &context.token_file;
    let token = text_file::read(path, MAX_SECRET_BYTES).map_err(|error| unreadable(context, path, &error))?;
    Ok(token.trim().to_owned())
}

/// The error for a context's CA file or token file.
fn unreadable(context: &ClusterContext, path: &Path, error: &std::io::Error) -> CommandError {
    if error.kind() != std::io::ErrorKind::NotFound {
        return CommandError::new(Exit::Credentials, format!("cannot read {}", path.display())).because(error);
    }
    let remedy = match context.provider.as_str() {
        REMOTE => "check the path, or ask the cluster's operator for the file",
        _ if path.ends_with("admin.token") => secrets::LOST_ADMIN_TOKEN_HINT,
        _ => "check the path, or restore the file from a copy; see: kvctl context show",
    };
    CommandError::new(Exit::Credentials, format!("{} is missing", path.display())).hint(remedy)
}
