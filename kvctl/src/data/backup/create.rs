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
use kvnode_api::tokens::TokenRegistry;
use kvnode_api::types::BackupRequest;
use kvnode_runtime::clock;
use serde::Serialize;

use super::target::{BackupDestination, BackupSink, DestinationRequest};
use super::{age_keys, expire};
use crate::cluster::dispatch::{self, ClusterHandle};
use crate::data::bulk::{self, PageCursor};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::options::ApiAccess;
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
    let tokens = if options.prefix.is_empty() {
        export_tokens(&client, options.consistency).await?
    } else {
        Some(TokenRegistry::default())
    };
    let lacks_tokens = tokens.is_none();
    head.tokens = tokens.unwrap_or_default();
    let name = name::for_new_backup(&head, options.compress, !recipients.is_empty());
    let mut target = open_destination(session, options, &head, &name).await?;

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

    if lacks_tokens {
        session.ui.warn(
            "warning: this backup has no tokens, because /v1/kv-tokens is not served; let the load balancer forward that \
             path, or upgrade nodes that are older than 0.9.0",
        );
    }
    if head.without_quorum {
        session.ui.warn("warning: this backup was read without a quorum; it may miss keys and hold stale values");
    } else if options.prefix.is_empty() {
        record_as_latest(session, &head, options.warn_after, location.as_deref()).await;
    }

    // A stream leaves no file to report, and no older backups to delete.
    let Some(file) = location else { return Ok(None) };
    let deleted = match (store, options.keep) {
        (Some((store, name)), Some(keep)) => expire::run(session, &store, &name, contents, keep.get())
            .await
            .map_err(|error| error.hint(format!("the new backup is complete: {file}")))?,
        _ => Vec::new(),
    };
    Ok(Some(WrittenBackup { file, keys: checksum.keys, sha256: checksum.sha256, deleted }))
}

/// Returns the tokens that the cluster keeps, or `None` if the endpoint does not serve them. The keys are then still
/// worth a backup. A token with a prefix is refused here too, and fails at the first page.
async fn export_tokens(client: &Client, consistency: Consistency) -> Result<Option<TokenRegistry>, CommandError> {
    let exported = match consistency {
        Consistency::One => client.export_tokens().await,
        Consistency::Quorum | Consistency::All => match client.export_tokens_of_quorum().await {
            // A node of 0.9.0 offers only its own copy, and a backup is the first step of an upgrade.
            Err(error) if error.problem().is_some_and(|problem| problem.status == 400) => client.export_tokens().await,
            result => result,
        },
    };
    match exported {
        Err(error) if error.problem().is_some_and(|problem| matches!(problem.status, 403 | 404)) => Ok(None),
        result => Ok(Some(result?)),
    }
}

/// Opens `options.to`. If that is a directory or an S3 prefix, a new backup gets the file name `name` there.
async fn open_destination(
    session: &Session,
    options: &BackupOptions,
    head: &BackupHeader,
    name: &str,
) -> Result<BackupDestination, CommandError> {
    let request = DestinationRequest { head, name, resume: options.resume, needs_store: options.keep.is_some() };
    let target = BackupDestination::open(session, &options.to, &request).await?;
    // Ctrl-C must stop the command gracefully, so that a partial file or upload is cleaned up. A stream has no
    // location, and nothing to clean up.
    if target.location.is_some() {
        session.interruption.end_orderly();
    }
    Ok(target)
}

/// Records a quorum backup of all keys as the latest one: its time in the cluster, and its `location` on this machine
/// if the cluster is managed from here. A stream has no location.
async fn record_as_latest(
    session: &Session,
    head: &BackupHeader,
    warn_after: Option<Duration>,
    location: Option<&str>,
) {
    if let Err(error) = record_backup_time(session, head, warn_after).await {
        session.ui.warn(format!("warning: the backup is complete, but its time was not recorded: {}", error.message()));
    }
    if let Some(file) = location
        && let Ok(managed_cluster) = ClusterHandle::of_session(session)
    {
        managed_cluster.note_backup(file, Duration::from_micros(head.micros()).as_secs());
    }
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
    let max_age_seconds = warn_after.map(|limit| u32::try_from(limit.as_secs()).unwrap_or(u32::MAX));

    let _tunnels =
        if is_behind_balancer(session) { dispatch::open_access(session, ApiAccess::AnyNode).await? } else { None };

    match bulk::client(session)?.record_backup(&BackupRequest { age_millis, max_age_seconds }).await {
        Err(error) if error.problem().is_some_and(|problem| problem.status == 404) => {
            session.ui.note("note: the backup's time was not recorded: a proxy does not forward the request");
            Ok(())
        }
        // The cluster has recorded a lower age limit than the requested one.
        Ok(recorded) if max_age_seconds.is_some_and(|requested| u64::from(requested) > recorded.max_age_seconds) => {
            session
                .ui
                .warn("warning: the backup was recorded, but not --warn-after; more than 35 days need an admin token");
            Ok(())
        }
        Ok(_) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Whether kvctl reaches the cluster only through its AWS load balancer. That forwards only key requests, so any other
/// request needs a tunnel.
fn is_behind_balancer(session: &Session) -> bool {
    // Only the failure matters, so the timeout and the text for the error message are placeholders.
    session.client_of_nodes(Duration::ZERO, "").is_err()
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

        let mut pages = self.pages_after(&client, &last_key);

        loop {
            let lines = tokio::select! {
                biased;
                () = self.session.interruption.wait() => {
                    let message = format!("interrupted after {}", pluralize(writer.keys(), "key"));
                    return Err(CommandError::new(Exit::Interrupted, message));
                }
                page = pages.next_lines() => page?,
            };
            let Some(lines) = lines else { break };

            let page = writer.page_of_lines(lines, clock::wall_micros())?;
            let header = std::mem::take(&mut pending_header);
            self.put(if header.is_empty() { page } else { [header, page].concat() }).await?;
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

    /// Lists the records to back up that follow `last_key`, or all of them if it is empty.
    fn pages_after(&self, client: &Client, last_key: &str) -> PageCursor {
        // In byte order, the successor of a key is that key with a zero byte appended.
        let start = if last_key.is_empty() { None } else { Some([backup::decode_key(last_key), vec![0]].concat()) };
        let query = ListQuery {
            prefix: self.options.prefix.clone(),
            start,
            form: Some(Form::Records),
            consistency: Some(self.options.consistency),
            ..ListQuery::default()
        };
        // A backup includes the saved versions of Terraform states.
        PageCursor::new(client.listing_history(true), query)
    }

    async fn put(&mut self, text: Vec<u8>) -> Result<(), CommandError> {
        let bytes = self.packer.pack(text).map_err(|error| pack_error(&error))?;
        self.sink.write(self.session, &bytes).await
    }
}
