//! Reports input that a command would otherwise ignore: a `cluster.yaml` without `-f`, and a token for `status`.
//!
//! A file is never applied unasked, because the current directory is no reliable sign of what the user wants.

use std::path::Path;
use std::time::Duration;

use super::arguments::ClusterArguments;
use super::inspect::inspect;
use super::operations::open_tunnels;
use super::target::{Target, TargetSource};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::health::remote;
use crate::lifecycle::layout::LayoutOptions;
use crate::lifecycle::options::ApiAccess;
use crate::session::Session;

/// The file that `cluster init` writes.
const DEFAULT_FILE: &str = "cluster.yaml";
const TOKEN_CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// Warns of settings that a command that plans or applies them will not use.
pub(super) fn warn_of_unused_settings(session: &Session, target: &Target) {
    if let Some(file) = &target.request.file {
        file.unused_settings_warnings().iter().for_each(|warning| session.ui.warn(format!("warning: {warning}")));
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

    // The file is resolved as if it had been given with `-f`, so it alone sets the name and the provider.
    let layout = LayoutOptions { provider: None, ..target.request.layout.clone() };
    let with_file = ClusterArguments::with_layout(None, Some(Path::new(DEFAULT_FILE)), layout);
    let Ok(in_file) = Target::resolve(session, &with_file).and_then(|resolved| inspect(session, &resolved)) else {
        return Some("has settings that cannot be applied".to_owned());
    };

    if in_file.label == used.label {
        let settings_differ = in_file.desired != used.desired;
        settings_differ.then(|| format!("differs from the settings of {}", used.label))
    } else if target.source == TargetSource::Name {
        // A user who names a cluster does not mean the file of another one.
        None
    } else {
        Some(format!("describes cluster {}", in_file.label))
    }
}

/// Checks a token that the user gave to `status`, which otherwise uses only the admin token in the state directory.
/// If that admin token is lost, this function reports the status with the given token, and returns the exit code.
/// `None` means that the caller still has to print the usual report.
///
/// # Errors
/// The token cannot be read, or the nodes refuse it (exit 15).
pub(super) async fn check_given_token(session: &Session, target: &Target) -> Result<Option<Exit>, CommandError> {
    let Some(token_file) = &session.settings.reach.token_file else { return Ok(None) };
    // `status` itself reports a cluster that cannot be loaded.
    let Ok(cluster) = inspect(session, target) else { return Ok(None) };
    let mut session = session.detached();
    session.settings.context = Some(cluster.label);

    let checked = async {
        let (_, context) = session.context()?;
        let _tunnels = open_tunnels(&session, ApiAccess::AnyNode).await?;
        // This request only tests whether the nodes accept the token.
        session.client_of(&context, TOKEN_CHECK_TIMEOUT)?.cluster().await?;

        // In AWS, the usual report also works without the admin token.
        let usual_report_works = context.aws.is_some() || cluster.dir.admin_token_file().exists();
        if usual_report_works {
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
