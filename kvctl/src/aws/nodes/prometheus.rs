//! Prometheus on the nodes: its token, its Terraform variable, and `kvctl dashboard --prometheus`.
//!
//! `binaries` selects the binary, and `terraform/nodes/jobs.sh` installs and limits the servers.

use std::path::Path;

use certificates::write_private;
use infra::user_data::scripts::RULES;
use serde_json::{Value, json};

use super::credentials::CredentialDelivery;
use super::sessions;
use crate::aws::control::prometheus_token;
use crate::aws::state::{self, AwsCommand, SecretUse};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::options::AffectedCredentials;
use crate::lifecycle::request::ClusterRequest;
use crate::session::Session;
use crate::state::{ClusterDir, secrets};

/// Makes the nodes accept Prometheus's token if it is on, and refuse it if it is off.
pub(crate) async fn update_token(command: AwsCommand<'_>) -> Result<(), CommandError> {
    let target = command.target;
    let Some(entries) = prometheus_token::updated_list(&target.dir, &target.network)? else { return Ok(()) };
    let delivery = CredentialDelivery::begin(command, &AffectedCredentials::Tokens).await?;
    secrets::write_tokens(&target.dir, &entries)?;
    delivery.deliver().await.map(drop)
}

/// Writes the alert rules into `dir`, and adds their path to the Terraform variable of a binary.
pub(crate) fn terraform_variable(mut binary: Value, dir: &Path) -> Result<Value, crate::state::Error> {
    let rules = dir.join(RULES.name);
    ClusterDir::ensure_dir(dir)?;
    write_private(&rules, RULES.text.as_bytes())?;
    binary["rules"] = json!(rules.to_string_lossy());
    Ok(binary)
}

/// Forwards a local port to a Prometheus server until Ctrl-C. Port 0 is any free one.
pub(crate) async fn open(session: &Session, request: &ClusterRequest, port: u16) -> Result<Exit, CommandError> {
    let target = state::resolve_current(session, request, SecretUse::None).await?;
    if !target.network.has_prometheus() {
        return Err(CommandError::usage(format!("cluster {} runs no Prometheus", target.name))
            .hint("set `prometheus: PATH` in cluster.yaml, and apply it: kvctl cluster up -f cluster.yaml"));
    }
    let relay = sessions::tunnel_to_prometheus(session, &target, port).await?;
    let url = format!("http://127.0.0.1:{}/", relay.port);
    // From here on, Ctrl-C ends the wait below instead of the process.
    session.interruption.end_orderly();
    if session.is_machine_readable() {
        session.ui.json_line(&json!({ "cluster": target.name.as_str(), "url": url }))?;
    } else {
        session.ui.line(&url)?;
        session.ui.note(format!("this link leads to the Prometheus of {}; Ctrl-C closes it", target.name));
    }
    session.ui.stop_if_output_closed()?;
    session.interruption.wait().await;
    Ok(Exit::Ok)
}
