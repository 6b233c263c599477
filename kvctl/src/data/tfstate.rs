//! Reads the states of the cluster's Terraform backend and their history, for `kvctl tfstate` and `kvctl doctor`.
//!
//! It uses only listings and reads of keys, so it works through a load balancer and within a token's prefix. Values
//! under `terraform/` that the backend did not write are left out.

use std::collections::BTreeMap;
use std::io::Read;
use std::time::Duration;

use bytes::Bytes;
use flate2::bufread::GzDecoder;
use futures_util::{StreamExt, TryStreamExt, stream};
use kvclient::{Client, Error, ListQuery, Options};
use kvnode_api::terraform::{self, HEADER_BYTES, KEY_PREFIX, MAX_STATE_BYTES, MAX_VALUE_BYTES, SERIAL_WITHIN};
use kvnode_api::{key_text, times};
use kvnode_runtime::clock;
use serde::Serialize;

use crate::error::CommandError;
use crate::lifecycle::health::check::{CheckGrade, DoctorCheck};
use crate::ui::pluralize;

/// States that are read at once. Each has at most 1 MiB.
const CONCURRENT_READS: usize = 4;
/// `doctor` warns about a state from this share of a size limit on.
const WARN_PERCENT: usize = 80;
/// How long `doctor` may read the states of one cluster. The other checks wait meanwhile.
const CHECK_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum number of attempts to read a state that is being replaced concurrently.
const MAX_READ_ATTEMPTS: usize = 5;

/// One Terraform state in the output of `tfstate list`.
#[derive(Serialize)]
pub(crate) struct StateSummary {
    /// The state's name, percent-encoded as in the backend's address.
    pub(crate) name: String,
    /// Absent if the state was deleted, or only locked so far.
    pub(crate) current: Option<StateDetails>,
    pub(crate) saved_versions: usize,
    pub(crate) lock: Option<LockHolder>,
}

/// The self-reported holder of a Terraform state lock.
#[derive(Serialize)]
pub(crate) struct LockHolder {
    pub(crate) id: String,
    pub(crate) who: Option<String>,
    operation: Option<String>,
    pub(crate) created: Option<String>,
}

/// The size and origin of one version of a Terraform state.
#[derive(Serialize)]
pub(crate) struct StateDetails {
    pub(crate) serial: Option<u64>,
    pub(crate) bytes: usize,
    compressed_bytes: usize,
    /// The share of the size limit before or after compression, whichever is higher.
    pub(crate) percent_of_limit: usize,
    pub(crate) written_at: Option<String>,
    pub(crate) written_by: Option<String>,
}

/// One state version in the output of `tfstate versions`.
#[derive(Serialize)]
pub(crate) struct StateVersion {
    pub(crate) version: u64,
    pub(crate) current: bool,
    #[serde(flatten)]
    pub(crate) details: StateDetails,
}

impl LockHolder {
    fn parse(value: &[u8]) -> Option<Self> {
        let lock = terraform::split_value(value)?.0.lock?;
        let field = |name: &str| lock.info[name].as_str().map(str::to_owned);
        Some(Self { who: field("Who"), operation: field("Operation"), created: field("Created"), id: lock.id })
    }
}

impl StateDetails {
    /// Describes the state in a stored value. Returns `None` if the value holds no readable state.
    fn parse(value: &[u8]) -> Option<Self> {
        let (header, compressed) = terraform::split_value(value)?;
        let bytes = terraform::state_length(value)?;
        let compressed_bytes = compressed?.len();

        // A state has one size limit before compression and one after it. The nearer one is reported.
        let default_limit = MAX_VALUE_BYTES - HEADER_BYTES;
        let compressed_limit = header.written.as_ref().map_or(default_limit, |written| written.limit_bytes);
        let compressed_percent = compressed_bytes * 100 / compressed_limit.max(1);
        let uncompressed_percent = bytes * 100 / MAX_STATE_BYTES;

        let start_of_state = decompress(value, SERIAL_WITHIN).ok()?;
        Some(Self {
            serial: terraform::serial_of(&start_of_state),
            bytes,
            compressed_bytes,
            percent_of_limit: compressed_percent.max(uncompressed_percent),
            written_at: header.written.as_ref().and_then(|written| times::moment(written.at_micros)),
            written_by: header.written.and_then(|written| written.who),
        })
    }
}

fn decompress(value: &[u8], max_bytes: usize) -> std::io::Result<Vec<u8>> {
    let mut state = Vec::new();
    GzDecoder::new(value).take(max_bytes as u64).read_to_end(&mut state).map(|_| state)
}

fn compressed_payload(value: &[u8]) -> Option<&[u8]> {
    terraform::split_value(value)?.1
}

/// The key of a state, or the prefix of several, from a name as it appears in the backend's address.
pub(crate) fn key_from_name(name: &str) -> Result<Vec<u8>, CommandError> {
    let decoded = key_text::decode(name.as_bytes()).map_err(|error| {
        CommandError::usage(format!("{name} is not a valid state name")).because(&error).hint("write % as %25")
    })?;
    Ok([KEY_PREFIX.as_bytes(), &decoded].concat())
}

fn name_from_key(key: &[u8]) -> String {
    key_text::encode(key.strip_prefix(KEY_PREFIX.as_bytes()).unwrap_or(key))
}

async fn get(client: &Client, key: &[u8]) -> Result<Option<Bytes>, Error> {
    Ok(client.get(key, Options::default()).await?.map(|found| found.value))
}

/// The keys of the states under a prefix, each with the numbers of its saved versions in ascending order.
async fn list_keys(client: &Client, prefix: Vec<u8>) -> Result<BTreeMap<Vec<u8>, Vec<u64>>, Error> {
    let mut query = ListQuery { prefix, limit: Some(kvnode_api::limits::MAX_LIST_KEYS), ..ListQuery::default() };
    let mut states = BTreeMap::<Vec<u8>, Vec<u64>>::new();
    let client = client.listing_history(true);
    loop {
        let page = client.list(&query).await?;
        for key in page.items.iter().filter_map(|item| key_text::decode(item.key.as_bytes()).ok()) {
            match terraform::split_version_key(&key) {
                Some((state, version)) => states.entry(state.to_vec()).or_default().push(version),
                None => {
                    states.entry(key.to_vec()).or_default();
                }
            }
        }
        query.cursor = page.next;
        if query.cursor.is_none() {
            return Ok(states);
        }
    }
}

/// The prefix of the token, which a node suggests when it refuses a wider listing.
fn token_prefix(error: &Error) -> Option<Vec<u8>> {
    let hint = error.problem().filter(|problem| problem.status == 403)?.hint.as_ref()?;
    Some(key_text::decode(hint.split_once("?prefix=")?.1.as_bytes()).ok()?.into_owned())
}

/// The states under a key prefix that the token may read, including deleted ones that have a history.
pub(crate) async fn list(client: &Client, prefix: &[u8]) -> Result<Vec<StateSummary>, Error> {
    let keys = match list_keys(client, prefix.to_vec()).await {
        Ok(keys) => keys,
        // A token that is limited to a narrower prefix may not list this one. Then list what it covers.
        Err(error) => match token_prefix(&error) {
            Some(narrower) if narrower.starts_with(prefix) => list_keys(client, narrower).await?,
            _ => return Err(error),
        },
    };

    let summaries = stream::iter(keys).map(|(key, saved)| async move {
        let value = get(client, &key).await?.unwrap_or_default();
        let current = StateDetails::parse(&value);
        let lock = LockHolder::parse(&value);
        Ok::<_, Error>(StateSummary { name: name_from_key(&key), current, saved_versions: saved.len(), lock })
    });
    let mut states: Vec<_> = summaries.buffered(CONCURRENT_READS).try_collect().await?;
    // A key with no state, lock or history has nothing to show. It may hold a value of another application.
    states.retain(|state| state.current.is_some() || state.lock.is_some() || state.saved_versions > 0);
    Ok(states)
}

/// The numbers of a state's earlier versions, and its current value with the number under which it will be saved.
async fn numbered_versions(client: &Client, key: &[u8]) -> Result<(Vec<u64>, Option<(u64, Bytes)>), CommandError> {
    let list_saved = async || list_keys(client, key.to_vec()).await.map(|mut all| all.remove(key).unwrap_or_default());
    for _ in 0..MAX_READ_ATTEMPTS {
        let mut saved = list_saved().await.map_err(read_error)?;
        let value = get(client, key).await.map_err(read_error)?;
        // A value without a payload holds no state, but at most a lock.
        let current = value.filter(|value| compressed_payload(value).is_some());
        let saved_afterwards = list_saved().await.map_err(read_error)?;
        // A write between the two listings would give the current value the wrong number.
        if saved_afterwards.last() != saved.last() {
            continue;
        }

        let Some(current) = current else { return Ok((saved, None)) };
        let number = number_current_version(client, key, &current, &mut saved).await?;
        return Ok((saved, Some((number, current))));
    }
    Err(CommandError::failed(format!("the state {} keeps changing", name_from_key(key)))
        .hint("try again")
        .or_undetermined())
}

/// Returns the version number of the value `current`, and removes that number from `saved` if it is already there.
async fn number_current_version(
    client: &Client,
    key: &[u8],
    current: &[u8],
    saved: &mut Vec<u64>,
) -> Result<u64, CommandError> {
    let first_version = 1;
    let Some(&newest) = saved.last() else { return Ok(first_version) };
    let newest_value = get(client, &terraform::version_key(key, newest)).await.map_err(read_error)?.unwrap_or_default();
    // A write copies the current value to the history before it replaces it. If it failed in between, the newest
    // saved version is the current one, and must not be listed twice.
    if compressed_payload(&newest_value) == compressed_payload(current) {
        saved.pop();
        return Ok(newest);
    }
    Ok(newest + 1)
}

/// All versions of a state, newest first.
pub(crate) async fn list_versions(client: &Client, key: &[u8]) -> Result<Vec<StateVersion>, CommandError> {
    let (saved, current) = numbered_versions(client, key).await?;

    let mut versions = Vec::new();
    if let Some((version, value)) = current
        && let Some(details) = StateDetails::parse(&value)
    {
        versions.push(StateVersion { version, current: true, details });
    }
    for number in saved.into_iter().rev() {
        // A version that was deleted since the listing reads as empty, and is left out.
        let value = get(client, &terraform::version_key(key, number)).await.map_err(read_error)?.unwrap_or_default();
        if let Some(details) = StateDetails::parse(&value) {
            versions.push(StateVersion { version: number, current: false, details });
        }
    }
    if versions.is_empty() { Err(no_such_state(key)) } else { Ok(versions) }
}

/// A version of a state, or the current one, as Terraform wrote it.
pub(crate) async fn read(client: &Client, key: &[u8], version: Option<u64>) -> Result<Vec<u8>, CommandError> {
    let name = name_from_key(key);
    let (saved, current) = numbered_versions(client, key).await?;
    if current.is_none() && saved.is_empty() {
        return Err(no_such_state(key));
    }

    let value = match (version, current) {
        (Some(wanted), _) if saved.contains(&wanted) => {
            get(client, &terraform::version_key(key, wanted)).await.map_err(read_error)?
        }
        (Some(wanted), Some((current_number, current_value))) if wanted == current_number => Some(current_value),
        (None, Some((_, current_value))) => Some(current_value),
        _ => None,
    };

    let failed = |problem: &str| {
        CommandError::failed(format!("the state {name} {problem}"))
            .hint(format!("choose a --version from: kvctl tfstate versions {name}"))
    };
    let missing = version.map_or("was deleted".to_owned(), |number| format!("has no version {number}"));
    let value = value.ok_or_else(|| failed(&missing))?;

    // The extra byte lets the decoder reach the end of even the largest state, where it verifies the gzip checksum.
    match decompress(&value, MAX_STATE_BYTES + 1) {
        Ok(state) if state.len() <= MAX_STATE_BYTES => Ok(state),
        _ => Err(failed("is corrupt in this version")),
    }
}

/// Exit code 1 is kept for a state or version that does not exist, as in `kv get`.
fn read_error(error: Error) -> CommandError {
    CommandError::from(error).or_undetermined()
}

fn no_such_state(key: &[u8]) -> CommandError {
    CommandError::failed(format!("there is no Terraform state {}", name_from_key(key)))
        .hint("list them: kvctl tfstate list")
}

/// The size check of `kvctl doctor`. Returns `None` if there are no states, or the token may not list them (403).
pub(crate) async fn check_state_sizes(client: &Client) -> Option<DoctorCheck> {
    let listed = clock::until(clock::monotonic_now() + CHECK_TIMEOUT, list(client, KEY_PREFIX.as_bytes())).await;
    let reason = match listed {
        Some(Ok(states)) => return grade_state_sizes(&states),
        Some(Err(error)) if error.problem().is_some_and(|problem| problem.status == 403) => return None,
        Some(Err(error)) => error.to_string(),
        None => format!("timed out after {} s", CHECK_TIMEOUT.as_secs()),
    };
    Some(
        DoctorCheck::new("tfstate", CheckGrade::Unknown, format!("cannot read the Terraform states: {reason}"))
            .with_fix("kvctl tfstate list"),
    )
}

/// Warns of the states that are near the size limit. Returns `None` if no state has a current version.
fn grade_state_sizes(states: &[StateSummary]) -> Option<DoctorCheck> {
    let sizes = states.iter().filter_map(|state| Some((state.current.as_ref()?.percent_of_limit, &state.name)));
    let (largest, _) = sizes.clone().max()?;
    if largest < WARN_PERCENT {
        let found =
            format!("{}, the largest at {largest}% of the size limit", pluralize(sizes.count(), "Terraform state"));
        return Some(DoctorCheck::new("tfstate", CheckGrade::Ok, found));
    }

    let near_limit = sizes.filter(|(percent, _)| *percent >= WARN_PERCENT);
    let labels: Vec<String> = near_limit.map(|(percent, name)| format!("{name} ({percent}%)")).collect();
    let found = format!("Terraform states near the size limit: {}", labels.join(", "));
    Some(
        DoctorCheck::new("tfstate", CheckGrade::Warning, found)
            .with_fix("split the configuration: Terraform cannot save a state above the limit"),
    )
}
