//! Acts on the changes of a watch: runs a shell command for each, keeps a file current, or both.
//!
//! The key reaches the command in environment variables and the value on standard input. Neither is ever part of the
//! text that the shell parses.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStringExt;
use std::path::Path;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kvclient::Event;
use kvnode_api::key_text;

use super::changes::{ChangeTracker, KeyChange};
use super::watch::{self, WatchedKeys};
use super::watched_file::WatchedFile;
use crate::data::job::handle::JobHandle;
use crate::data::job::messages::{JobOutcome, JobSpec};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;

/// The actions for each change.
pub(crate) struct WatchActions<'a> {
    pub(crate) script: Option<&'a OsStr>,
    pub(crate) file: Option<&'a Path>,
    pub(crate) changes_only: bool,
}

/// Follows the keys until the future is dropped, which stops a running command.
pub(crate) async fn run(
    session: &Session,
    target: WatchedKeys<'_>,
    actions: &WatchActions<'_>,
) -> Result<Exit, CommandError> {
    let has_script = actions.script.is_some();
    let mut file = actions.file.map(|path| WatchedFile::open(path, has_script)).transpose()?;
    let mut tracker = ChangeTracker::new(actions.changes_only);
    let mut is_first_event = true;
    let on_events = async |events: &[Event]| {
        // A watch first sends the current values, and then `Complete`.
        let has_no_values = is_first_event && events.first() == Some(&Event::Complete);
        if has_no_values && file.is_some() {
            session.ui.note("the key does not exist; waiting for its first value");
        }
        is_first_event = false;
        for change in events.iter().flat_map(|event| tracker.apply(event)) {
            if let Some(file) = &mut file {
                update_file(session, file, actions.script, change).await?;
            } else if let Some(script) = actions.script {
                run_script(session, script, change).await?;
            }
        }
        Ok(())
    };

    // The tracker needs the current values even with `--changes-only`.
    let with_values = true;
    // The watch returns only with an error, so its success type has no value to match.
    match watch::run(session, target, with_values, on_events).await? {}
}

/// Writes a changed value to the file, and runs the script. Unless the script succeeds, the change stays marked as
/// pending, so that the next watch runs the script again.
async fn update_file(
    session: &Session,
    file: &mut WatchedFile<'_>,
    script: Option<&OsStr>,
    change: KeyChange,
) -> Result<(), CommandError> {
    let Some(value) = &change.value else {
        let path = file.path.display();
        session.ui.warn(format!("{} was deleted or has expired; {path} keeps its last value", change.key));
        return Ok(());
    };
    let value = STANDARD
        .decode(value)
        .map_err(|error| CommandError::failed("the server sent a change that cannot be read").because(&error))?;
    let has_changed = file.update(&value)?;
    if !has_changed {
        return Ok(());
    }
    session.ui.note(format!("updated {}", file.path.display()));

    let Some(script) = script else { return Ok(()) };
    let has_succeeded = run_script(session, script, change).await?;
    if has_succeeded {
        file.mark_applied()?;
    }
    Ok(())
}

/// Runs the command and returns whether it succeeded. A command that fails is reported, and the watch continues.
async fn run_script(session: &Session, script: &OsStr, change: KeyChange) -> Result<bool, CommandError> {
    let failed = |error: &dyn std::error::Error| CommandError::failed("cannot run the command").because(error);
    let event_name = if change.value.is_some() { "put" } else { "delete" };
    let key = key_text::decode(change.key.as_bytes()).map_err(|error| failed(&error))?;
    let environment = [
        ("KVCTL_EVENT", event_name.into()),
        ("KVCTL_ETAG", change.etag.into()),
        // A variable cannot hold a zero byte.
        ("KVCTL_KEY", if key.contains(&0) { OsString::new() } else { OsString::from_vec(key.into_owned()) }),
        ("KVCTL_KEY_PERCENT", change.key.clone().into()),
    ];

    let mut job = JobHandle::spawn_guard().map_err(|error| failed(&error))?;
    job.run(&JobSpec {
        program: "/bin/sh".into(),
        arguments: vec!["-c".into(), script.to_owned()],
        environment: environment.map(|(variable, value)| (variable.to_owned(), value)).into(),
        input: Some(change.value.unwrap_or_default()),
        lease: None,
        linger: Duration::ZERO,
        group: None,
    });

    let outcome = job.wait(&session.ui).await;
    report_outcome(session, outcome, event_name, &change.key)
}

/// Returns whether the command succeeded, and warns if not. A command that did not run to its end is an error.
fn report_outcome(session: &Session, outcome: JobOutcome, event_name: &str, key: &str) -> Result<bool, CommandError> {
    match outcome {
        JobOutcome::Exited(0) => Ok(true),
        JobOutcome::Exited(code) => {
            session.ui.warn(format!("the command failed for {event_name} {key} (exit status: {code})"));
            Ok(false)
        }
        JobOutcome::NotStarted { reason, .. } => Err(CommandError::failed(format!("cannot run /bin/sh: {reason}"))),
        JobOutcome::Stopped | JobOutcome::CutShort => {
            Err(CommandError::failed("the command was stopped").hint("start the watch again"))
        }
        JobOutcome::Survived(survivors) => Err(CommandError::failed(format!("cannot stop the command: {survivors}"))
            .hint("stop these processes, then start the watch again")),
    }
}
