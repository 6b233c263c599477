//! `kvctl backup`: all keys with everything that is stored under them, while clients go on writing.
//!
//! Each key is in it once, with a value that it had at one moment of the backup; what was acknowledged before the backup
//! began is in it, or something newer. It is no snapshot over several keys. `form` is the form, `place` where it goes,
//! `restore` the way back.

mod form;
mod place;
pub mod restore;

use std::ffi::OsString;
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use kvclient::{Client, Form, ListQuery};
use kvnode::api::key_text;
use kvnode::runtime::clock;
use serde::Serialize;

use self::form::{Head, Sum, Writer};
use self::place::{Kept, Place};
use super::bulk::{self, Pages};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::ui::progress::Task;

/// Write all keys into a file, a folder or a stream, while the cluster is in use.
#[derive(Debug, clap::Args)]
pub struct Backup {
    /// Where to: a file, a folder (which gets a new file), or `-` for standard output
    #[arg(value_name = "FILE")]
    pub to: PathBuf,
    /// Only keys that begin with this
    #[arg(long, value_name = "PREFIX", default_value = "", hide_default_value = true)]
    pub prefix: OsString,
    /// Go on with a backup that was killed
    #[arg(long)]
    pub resume: bool,
}

#[derive(Serialize)]
struct Document {
    file: String,
    keys: u64,
    sha256: String,
}

/// Makes a backup.
///
/// # Errors
/// The cluster does not answer, or the place cannot be written.
pub async fn run(session: &Session, backup: &Backup) -> Result<Exit, CommandError> {
    let (cluster, _) = session.context()?;
    let client = bulk::client(session)?;
    let head = Head::new(&cluster, backup.prefix.as_bytes());
    let place = Place::open(&backup.to, &head, backup.resume, &session.ui)?;
    let task = session.ui.progress().task(format!("backup of {cluster}"));
    let begun = clock::monotonic_now();
    let took = || format!("in {:.1} s", clock::monotonic_now().duration_since(begun).as_secs_f64());
    let making = Making { session, client, task: &task, prefix: backup.prefix.as_bytes() };
    let kept = match place {
        Place::Stream(out) => {
            let sum = making.write(Writer::begin(out, head).map_err(|error| unwritten(&error))?, "").await?;
            task.done(&format!("{} keys {}", sum.keys, took()));
            return Ok(Exit::Ok);
        }
        Place::File(kept) => kept,
    };
    let name = kept.path.display().to_string();
    session.interruption.end_orderly();
    let sum = making.keep(kept, head, backup.resume).await?;
    task.done(&format!("{} keys {}: {name}", sum.keys, took()));
    if session.machine() {
        session.ui.json(&Document { file: name, keys: sum.keys, sha256: sum.sha256 })?;
    }
    Ok(Exit::Ok)
}

fn unwritten(error: &io::Error) -> CommandError {
    CommandError::failed("the backup cannot be written").because(error)
}

/// A backup under way.
struct Making<'a> {
    session: &'a Session,
    client: Client,
    task: &'a Task,
    prefix: &'a [u8],
}

impl Making<'_> {
    /// Into a file, from the start or from where an earlier attempt ended.
    async fn keep(self, mut kept: Kept, head: Head, resume: bool) -> Result<Sum, CommandError> {
        let failed = |error: io::Error| unwritten(&error);
        let later = |error: CommandError| error.hint("what there is stays; to go on, call the same with --resume");
        let file = kept.file.try_clone().map_err(failed)?;
        let sum = if resume {
            let found = kept.rest(|keys| self.task.waiting(&format!("{keys} keys are there"))).map_err(failed)?;
            if found.head.as_ref().is_none_or(|old| (&old.cluster, &old.prefix) != (&head.cluster, &head.prefix)) {
                let message = "what is there is of another cluster or prefix, or has not even begun";
                return Err(CommandError::new(Exit::Refused, message).hint("begin anew: leave --resume out"));
            }
            let last = found.point.last.clone();
            match found.end {
                // Killed between its last line and its name.
                Some(end) => end,
                None => self.write(Writer::resume(file, found.point), &last).await.map_err(later)?,
            }
        } else {
            kept.file.set_len(0).map_err(failed)?;
            self.write(Writer::begin(file, head).map_err(failed)?, "").await.map_err(later)?
        };
        kept.settle().map_err(failed)?;
        Ok(sum)
    }

    /// Writes the pages behind a key, and the end.
    async fn write<W: Write>(self, mut writer: Writer<W>, last: &str) -> Result<Sum, CommandError> {
        let mut start = key_text::decode(last.as_bytes()).map(std::borrow::Cow::into_owned).unwrap_or_default();
        if !start.is_empty() {
            // The first key that may come after it.
            start.push(0);
        }
        let start = Some(start).filter(|start| !start.is_empty());
        let query =
            ListQuery { prefix: self.prefix.to_vec(), start, form: Some(Form::Records), ..ListQuery::default() };
        let mut pages = Pages::new(self.client, query);
        while let Some(items) = pages.next().await? {
            writer.page(items).map_err(|error| unwritten(&error))?;
            self.task.waiting(&format!("{} keys", writer.keys()));
            if self.session.interruption.asked() {
                let message = format!("interrupted after {} keys", writer.keys());
                return Err(CommandError::new(Exit::Interrupted, message));
            }
        }
        writer.end().map_err(|error| unwritten(&error))
    }
}
