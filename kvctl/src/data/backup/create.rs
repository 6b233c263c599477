//! Writes a backup page by page, then applies retention.
//!
//! One page is in memory at a time. Nothing is deleted before the new backup is complete and durable, and nothing at
//! all if the new one may be worth less than the old ones.

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use formats::backup::{self, BackupHeader, BackupWriter, ChecksumLine};
use formats::envelope::Packer;
use formats::name::{self, BackupContents};
use kvclient::{Client, Consistency, Form, ListQuery};
use kvnode_api::types::BackupRequest;
use kvnode_runtime::clock;
use serde::Serialize;

use super::target::{BackupDestination, BackupSink, DestinationRequest};
use super::{age_keys, expire};
use crate::cluster::dispatch::{self, ClusterHandle};
use crate::cluster::options::ApiAccess;
use crate::data::bulk::{self, PageCursor};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::ui::pluralize;
use crate::ui::progress::ProgressTask;

pub(crate) struct BackupOptions {
    /// A file, a directory, an S3 URL, or `-`.
    pub(crate) to: PathBuf,
    pub(crate) prefix: Vec<u8>,
    pub(crate) consistency: Consistency,
    pub(crate) resume: bool,
    pub(crate) compress: bool,
    /// The age public keys to encrypt to, or files that contain them.
    pub(crate) encrypt_to: Vec<PathBuf>,
    pub(crate) keep: Option<NonZeroUsize>,
    /// The age at which the cluster reports this backup as overdue.
    pub(crate) warn_after: Option<Duration>,
}

/// A finished backup file.
#[derive(Serialize)]
pub(crate) struct WrittenBackup {
    file: String,
    keys: u64,
    sha256: String,
    /// The backups that retention deleted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    deleted: Vec<String>,
}

/// Makes a backup. Returns its file, unless it went to a stream.
pub(crate) async fn write(session: &Session, options: &BackupOptions) -> Result<Option<WrittenBackup>, CommandError> {
    let recipients = age_keys::load_recipients(&options.encrypt_to)?;
    let packer = Packer::new(options.compress, &recipients).map_err(|error| pack_error(&error))?;

    let (cluster, _) = session.context()?;
    let client = bulk::client(session)?;
    let mut head = BackupHeader::new(&cluster, client.cluster_id().await?, &options.prefix, clock::wall_micros());
    head.without_quorum = options.consistency == Consistency::One;
    let name = name::for_new_backup(&head, options.compress, !recipients.is_empty());
    let request =
        DestinationRequest { head: &head, name: &name, resume: options.resume, needs_store: options.keep.is_some() };
    let mut target = BackupDestination::open(session, &options.to, &request).await?;
    // Ctrl-C must stop the command gracefully, so that a partial file or upload is cleaned up. A stream has no
    // location, and nothing to clean up.
    if target.location.is_some() {
        session.interruption.end_orderly();
    }

    let task = session.ui.progress().task(format!("backup of {cluster}"));
    let begun = clock::monotonic_now();
    let resumed = target.resumed.take();
    // A resumed backup keeps its original header, and so its start time.
    let head = resumed.as_ref().and_then(|verifier| verifier.head.clone()).unwrap_or(head);
    let transfer = BackupTransfer { session, options, task: &task, packer, sink: &mut target.sink };
    let checksum = match transfer.run(client, &head, resumed).await {
        Ok(checksum) => checksum,
        Err(error) => return Err(target.sink.abandon(error).await),
    };
    let contents = BackupContents { keys: checksum.keys, without_quorum: head.without_quorum };
    if let Err(error) = target.finish(session, contents).await {
        return Err(target.sink.abandon(error).await);
    }

    let BackupDestination { location, store, .. } = target;
    let seconds = clock::monotonic_now().duration_since(begun).as_secs_f64();
    let location_suffix = location.as_ref().map(|location| format!(": {location}")).unwrap_or_default();
    task.done(&format!("{} in {seconds:.1} s{location_suffix}", pluralize(checksum.keys, "key")));

    if head.without_quorum {
        session.ui.warn("warning: this backup was read without a quorum; it may miss keys and hold stale values");
    }
    // Only a quorum read of all keys counts as the cluster's latest backup.
    let counts_as_latest = options.prefix.is_empty() && !head.without_quorum;
    if counts_as_latest && let Err(error) = record_backup_time(session, &head, options.warn_after).await {
        session.ui.warn(format!("warning: the backup is complete, but its time was not recorded: {}", error.message()));
    }

    // A stream leaves no file to remember, and no older backups to delete.
    let Some(file) = location else { return Ok(None) };
    if counts_as_latest && let Ok(managed_cluster) = ClusterHandle::of_session(session) {
        managed_cluster.note_backup(&file, Duration::from_micros(head.micros()).as_secs());
    }

    let deleted = match (store, options.keep) {
        (Some((store, name)), Some(keep)) => expire::run(session, &store, &name, contents, keep.get())
            .await
            .map_err(|error| error.hint(format!("the new backup is complete: {file}")))?,
        _ => Vec::new(),
    };
    Ok(Some(WrittenBackup { file, keys: checksum.keys, sha256: checksum.sha256, deleted }))
}

/// Reports when the latest full backup began, so that the cluster can warn once that is older than `warn_after`.
async fn record_backup_time(
    session: &Session,
    head: &BackupHeader,
    warn_after: Option<Duration>,
) -> Result<(), CommandError> {
    // The API takes the age as `u32` milliseconds, about seven weeks. A resumed backup that is older is not recorded.
    let age = Duration::from_micros(clock::wall_micros().saturating_sub(head.micros()));
    let Ok(age_millis) = u32::try_from(age.as_millis()) else {
        return Ok(());
    };
    let max_age_seconds = warn_after.map(|age| u32::try_from(age.as_secs()).unwrap_or(u32::MAX));

    // The load balancer of a cluster in AWS forwards only key requests, so this request needs a tunnel there.
    // `client_of_nodes` fails in that case. Its client and its error text are not used, so its arguments are dummies.
    let is_behind_balancer = session.client_of_nodes(Duration::ZERO, "").is_err();
    let _tunnels = if is_behind_balancer { dispatch::open_access(session, ApiAccess::AnyNode).await? } else { None };

    match bulk::client(session)?.record_backup(&BackupRequest { age_millis, max_age_seconds }).await {
        Err(error) if error.problem().is_some_and(|problem| problem.status == 404) => {
            session
                .ui
                .note("note: the backup's time was not recorded: a node is older than 0.3.0, or a proxy hides it");
            Ok(())
        }
        // The cluster has recorded a lower age limit than the requested one.
        Ok(recorded) if max_age_seconds.is_some_and(|age| u64::from(age) > recorded.max_age_seconds) => {
            session
                .ui
                .warn("warning: the backup was recorded, but not --warn-after; more than 35 days need an admin token");
            Ok(())
        }
        Ok(_) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

fn pack_error(error: &std::io::Error) -> CommandError {
    CommandError::failed("cannot compress or encrypt the backup").because(error)
}

/// Copies the cluster's keys into a sink.
struct BackupTransfer<'a> {
    session: &'a Session,
    options: &'a BackupOptions,
    task: &'a ProgressTask,
    packer: Packer,
    sink: &'a mut BackupSink,
}

impl BackupTransfer<'_> {
    /// Writes all keys to the sink. `resumed` describes the intact part that an earlier run has written, if any.
    async fn run(
        mut self,
        client: Client,
        head: &BackupHeader,
        resumed: Option<backup::BackupVerifier>,
    ) -> Result<ChecksumLine, CommandError> {
        // A new backup's header line is held back, and written with the first page.
        let (mut writer, mut pending_header, last_key) = match resumed {
            // The earlier run was killed after writing the last line, but before the rename.
            Some(backup::BackupVerifier { end: Some(checksum), .. }) => return Ok(checksum),
            Some(verifier) => (BackupWriter::resume(verifier.verified.clone()), Vec::new(), verifier.verified.last),
            None => {
                let (writer, first_line) = BackupWriter::begin(head.clone());
                (writer, first_line, String::new())
            }
        };

        // In byte order, the successor of a key is that key with a zero byte appended.
        let start = if last_key.is_empty() { None } else { Some([backup::decode_key(&last_key), vec![0]].concat()) };
        let query = ListQuery {
            prefix: self.options.prefix.clone(),
            start,
            form: Some(Form::Records),
            consistency: Some(self.options.consistency),
            ..ListQuery::default()
        };
        // A backup includes the saved versions of Terraform states.
        let mut pages = PageCursor::new(client.listing_history(true), query);

        loop {
            let items = tokio::select! {
                biased;
                () = self.session.interruption.wait() => {
                    let message = format!("interrupted after {}", pluralize(writer.keys(), "key"));
                    return Err(CommandError::new(Exit::Interrupted, message));
                }
                page = pages.next() => page?,
            };
            let Some(items) = items else { break };

            let page = writer.page(items, clock::wall_micros());
            let page = page.ok_or_else(|| CommandError::failed("a node listed a key without its value"))?;
            let mut text = std::mem::take(&mut pending_header);
            text.extend_from_slice(&page);
            self.put(text).await?;
            // Once a page is written, the part is worth keeping, but `--resume` can continue only a plain backup.
            if let BackupSink::File(part) = self.sink {
                part.keep_on_drop = !self.options.compress && self.options.encrypt_to.is_empty();
            }
            self.task.waiting(&pluralize(writer.keys(), "key"));
        }

        let (checksum, last_line) = writer.end(clock::wall_micros());
        self.put([pending_header, last_line].concat()).await?;
        let trailer = self.packer.finish().map_err(|error| pack_error(&error))?;
        self.sink.write(self.session, &trailer).await?;
        Ok(checksum)
    }

    async fn put(&mut self, text: Vec<u8>) -> Result<(), CommandError> {
        let bytes = self.packer.pack(text).map_err(|error| pack_error(&error))?;
        self.sink.write(self.session, &bytes).await
    }
}
