//! Reports input that a command would otherwise ignore: a `cluster.yaml` without `-f`, and a token for `status`.
//!
//! A file is never applied unasked, because the current directory is no reliable sign of what the user wants.

use std::path::Path;
use std::time::Duration;

use super::arguments::ClusterArguments;
use super::inspect::inspect;
use super::operations::open_tunnels;
use super::target::{Target, TargetSource};
use crate::cluster::health::remote;
use crate::cluster::layout::LayoutOptions;
use crate::cluster::options::ApiAccess;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;

/// The file that `cluster init` writes.
const DEFAULT_FILE: &str = "cluster.yaml";
const TOKEN_CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// Warns of settings that a command that plans or applies them will not use.
pub(super) fn warn_of_unused_settings(session: &Session, target: &Target) {
    if let Some(file) = &target.request.file {
        if file.overrides_nodes_per_zone() {
            session.ui.warn(format!(
                "warning: `nodes_per_zone` in {} has no effect, because every zone sets `nodes`; change or remove those",
                file.name()
            ));
        }
        for warning in file.policy_warnings() {
            session.ui.warn(format!("warning: {}: {warning}", file.name()));
        }
    } else if let Some(reason) = describe_unused_file(session, target) {
        session
            .ui
            .warn(format!("warning: ./{DEFAULT_FILE} {reason}, but is not used; to use it, add: -f {DEFAULT_FILE}"));
    }
}

/// Says how the file in the current directory differs from what the command works with.
fn describe_unused_file(session: &Session, target: &Target) -> Option<String> {
    if !Path::new(DEFAULT_FILE).is_file() {
        return None;
    }
    let used = inspect(session, target).ok()?;
    let layout = LayoutOptions { provider: None, ..target.request.layout.clone() };
    let with_file = ClusterArguments::with_layout(None, Some(Path::new(DEFAULT_FILE)), layout);
    match Target::resolve(session, &with_file).and_then(|unused| inspect(session, &unused)) {
        Ok(unused) if unused.label != used.label && target.source == TargetSource::Name => None,
        Ok(unused) if unused.label != used.label => Some(format!("describes cluster {}", unused.label)),
        Ok(unused) if unused.desired == used.desired => None,
        Ok(_) => Some(format!("differs from the settings of {}", used.label)),
        Err(_) => Some("has settings that cannot be applied".to_owned()),
    }
}

/// Checks the user's own token, for a cluster whose status otherwise comes from the credentials in its directory.
/// Returns an exit code if those are lost, and the status was therefore reported through the API.
///
/// # Errors
/// The token cannot be read, or the nodes refuse it (exit 15).
pub(super) async fn check_given_token(session: &Session, target: &Target) -> Result<Option<Exit>, CommandError> {
    let Some(token_file) = &session.settings.reach.token_file else { return Ok(None) };
    let Ok(cluster) = inspect(session, target) else { return Ok(None) };
    let mut session = session.detached();
    session.settings.context = Some(cluster.label);
    let checked = async {
        let (_, context) = session.context()?;
        let _tunnels = open_tunnels(&session, ApiAccess::AnyNode).await?;
        session.client_of(&context, TOKEN_CHECK_TIMEOUT)?.cluster().await?;
        if context.aws.is_some() || cluster.dir.admin_token_file().exists() {
            return Ok(None);
        }
        remote::status(&session, &context).await.map(Some)
    };
    match Box::pin(checked).await {
        Err(error) if error.exit() != Exit::Credentials => {
            session.ui.warn(format!("warning: {} was not checked: {}", token_file.display(), error.message()));
            Ok(None)
        }
        result => result,
    }
}
