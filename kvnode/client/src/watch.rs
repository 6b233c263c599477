//! Watches keys through any available node, and resumes on another one when the stream ends.
//!
//! It parses the subset of server-sent events (WHATWG HTML, section 9.2) that nodes use. A node sends a heartbeat every
//! 10 s, and the client fails over after [`READ_TIMEOUT`] without data. If no node responds, the caller decides whether
//! to retry.

use std::borrow::Cow;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use futures_util::future::BoxFuture;
use http::StatusCode;

use super::call::{ApiCall, BufferedResponse};
use super::endpoints::Endpoint;
use super::operations::with_query;
use super::retry::Backoff;
use super::round::Round;
use super::{Attempt, Client, Error};
use crate::clock;
use kvnode_api::key_text;
use kvnode_api::types::{ListItem, Outcome};

/// The read timeout of a stream: two and a half heartbeat intervals.
const READ_TIMEOUT: Duration = Duration::from_secs(25);
/// How often an idle watch checks whether other calls have found its node silent.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum size of an event, which fits a key with the largest value in base64.
const MAX_EVENT_BYTES: usize = 64 * 1024 * 1024;

/// An event of a watch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// The key has this value.
    Put(ListItem),
    /// The key was deleted, or has expired if `expires_at` is set.
    Delete(ListItem),
    /// Events may have been missed. A snapshot of all values follows, and any key that it omits is absent.
    Reset,
    /// The snapshot is complete: all existing values have been reported.
    Complete,
}

/// A watch on a key or a prefix.
pub struct Watching {
    client: Client,
    prefix: Vec<u8>,
    /// Whether only `prefix` itself is watched.
    is_exact: bool,
    with_present: bool,
    cursor: Option<String>,
    stream: Option<(Endpoint, reqwest::Response)>,
    last_data: Instant,
    buffer: EventBuffer,
}

impl Client {
    /// Watches the keys under a prefix. With `with_present`, their current values are reported before any change.
    #[must_use]
    pub fn watch(&self, prefix: &[u8], with_present: bool) -> Watching {
        Watching {
            client: self.clone(),
            prefix: prefix.to_vec(),
            is_exact: false,
            with_present,
            cursor: None,
            stream: None,
            last_data: clock::monotonic_now(),
            buffer: EventBuffer::default(),
        }
    }

    /// Like [`Client::watch`], but for exactly one key.
    #[must_use]
    pub fn watch_key(&self, key: &[u8], with_present: bool) -> Watching {
        Watching { is_exact: true, ..self.watch(key, with_present) }
    }
}

impl Watching {
    /// Returns the last event id, from which a later watch can resume.
    #[must_use]
    pub fn cursor(&self) -> Option<&str> {
        self.cursor.as_deref()
    }

    /// Resumes from the [`Watching::cursor`] of an earlier watch.
    #[must_use]
    pub fn from(self, cursor: Option<String>) -> Self {
        Self { cursor, ..self }
    }

    /// Opens a watch that has no cursor. Every change after this call is reported, or else a reset.
    #[doc(hidden)]
    pub async fn start(&mut self) -> Result<(), Error> {
        // A stream begins with an id and no event.
        while self.cursor.is_none() {
            match self.buffer.take_event() {
                Some(preamble) => self.cursor = parse(&String::from_utf8_lossy(&preamble)).0,
                None => self.read_chunk().await?,
            }
        }
        Ok(())
    }

    /// Waits for the next event. It may be called again after an error, and resumes where it left off.
    ///
    /// # Errors
    /// Fails if no node accepts the watch, or an event cannot be parsed.
    pub fn next_event(&mut self) -> BoxFuture<'_, Result<Event, Error>> {
        // Boxed, so that the future is compiled in this crate, which is optimised.
        Box::pin(async move {
            loop {
                if let Some(event) = self.received_event() {
                    return event;
                }
                self.read_chunk().await?;
            }
        })
    }

    /// Like [`Watching::next_event`], but returns `None` instead of waiting.
    #[doc(hidden)]
    pub fn received_event(&mut self) -> Option<Result<Event, Error>> {
        loop {
            let bytes = self.buffer.take_event()?;
            // The lossy conversion is slow even for valid text.
            let text = str::from_utf8(&bytes).map_or_else(|_| String::from_utf8_lossy(&bytes), Cow::Borrowed);
            if let Some(epoch) = announced_epoch(&text) {
                self.client.table().record_epoch(epoch);
            }

            let (id, event) = parse(&text);
            // A new stream resumes from the last id that was seen.
            if id.is_some() {
                self.cursor = id;
            }
            if let Some(event) = event {
                return Some(event.map_err(|reason| self.close_with_error(reason)));
            }
        }
    }

    fn close_with_error(&mut self, reason: String) -> Error {
        let endpoint = self.stream.take().map(|(endpoint, _)| endpoint.url).unwrap_or_default();
        Error::BadAnswer { endpoint, reason, outcome: Outcome::NotApplied }
    }

    /// Reads the next chunk into the buffer, or opens a new stream if there is none.
    async fn read_chunk(&mut self) -> Result<(), Error> {
        self.client.refresh_if_due();
        let Some((endpoint, stream)) = &mut self.stream else {
            // The old stream may have ended in the middle of an event.
            self.buffer = EventBuffer::default();
            self.stream = Some(self.open().await?);
            self.last_data = clock::monotonic_now();
            return Ok(());
        };

        let read = clock::until(clock::monotonic_now() + CHECK_INTERVAL, stream.chunk()).await;
        let now = clock::monotonic_now();
        let mut table = self.client.table();

        // Another call may find the node down long before the read timeout. The watch then moves to a better endpoint,
        // unless data has arrived since that failure.
        let is_silent_since_failure = table
            .failed_at(endpoint)
            .is_some_and(|failed_at| self.last_data < failed_at && failed_at + CHECK_INTERVAL < now);
        let has_better_endpoint = || table.ordered(self.client.order)[0] != *endpoint;
        let should_move = is_silent_since_failure && has_better_endpoint();
        let keeps_waiting = !should_move && now < self.last_data + READ_TIMEOUT;

        match read {
            Some(Ok(Some(chunk))) if self.buffer.bytes.len() + chunk.len() <= MAX_EVENT_BYTES => {
                self.buffer.bytes.extend_from_slice(&chunk);
                self.last_data = now;
            }
            // No data arrived within the check interval.
            None if keeps_waiting => {}
            // The stream ended, broke, is silent or sent an oversized event, so the watch resumes on another node.
            _ => {
                table.record_failure(endpoint, now);
                self.stream = None;
            }
        }
        Ok(())
    }

    /// Opens the stream, with backoff between rounds.
    async fn open(&self) -> Result<(Endpoint, reqwest::Response), Error> {
        let deadline = clock::monotonic_now() + self.client.timeout;
        let mut backoff = Backoff::until(deadline);
        loop {
            self.client.resolve_if_due().await;
            let mut is_worth_another_round = false;
            let opened = self.try_endpoints(deadline, &mut is_worth_another_round).await;
            if opened.is_ok() || !is_worth_another_round || !backoff.wait().await {
                return opened;
            }
        }
    }

    fn watch_call(&self) -> ApiCall {
        let parameter = if self.is_exact { "key" } else { "prefix" };
        let mut pairs = vec![("watch", "true".to_owned()), (parameter, key_text::encode(&self.prefix))];
        if !self.with_present {
            pairs.push(("present", "false".to_owned()));
        }
        pairs.extend(self.cursor.clone().map(|cursor| ("cursor", cursor)));

        let mut call = ApiCall::read(with_query("/v1/kv".to_owned(), &pairs));
        call.headers
            .extend(self.client.lists_history.map(|lists| (kvnode_api::headers::KV_HISTORY, lists.to_string())));
        call
    }

    /// Tries to open the stream on each endpoint once. On failure, it sets `is_worth_another_round` to whether
    /// a retry may succeed.
    async fn try_endpoints(
        &self,
        deadline: Instant,
        is_worth_another_round: &mut bool,
    ) -> Result<(Endpoint, reqwest::Response), Error> {
        let client = &self.client;
        let mut attempts = Vec::new();
        let mut refused = None;
        let call = self.watch_call();

        let mut round = Round::new(client, &call.path_and_query, &call, deadline);
        while let Some((endpoint, head)) = round.next_result().await {
            let failed = match head {
                Ok(response) if response.status() == StatusCode::OK => return Ok((endpoint, response)),
                failed => failed,
            };

            // Only a refusal is read to its end, because the body of an accepted watch is the stream itself.
            match BufferedResponse::read(&endpoint.url, failed, &call, deadline).await {
                Ok(buffered) => {
                    let Some(cause) = buffered.unavailability_source() else {
                        *is_worth_another_round = false;
                        return Err(buffered.into_error());
                    };
                    *is_worth_another_round |= client.is_worth_another_round(cause, call.reads_keys());
                    refused = Some(buffered.into_error());
                }
                Err(error) => attempts.push(Attempt { endpoint: endpoint.url, reason: error.to_string() }),
            }
        }

        Err(refused.unwrap_or(Error::Unreachable { attempts }))
    }
}

/// The received bytes of a stream that are not parsed yet.
#[derive(Default)]
struct EventBuffer {
    bytes: BytesMut,
    /// No event ends before this position, so a large one is not searched again for each chunk.
    searched: usize,
}

impl EventBuffer {
    /// Removes the first complete event.
    fn take_event(&mut self) -> Option<BytesMut> {
        let mut line_ends = memchr::memchr_iter(b'\n', &self.bytes[self.searched..]).map(|found| self.searched + found);
        let end = line_ends.find(|end| self.bytes[..*end].ends_with(b"\n"));
        self.searched = if end.is_some() { 0 } else { self.bytes.len() };
        Some(self.bytes.split_to(end? + 1))
    }
}

/// Returns the epoch in the comment with which a node announces a new ring.
fn announced_epoch(text: &str) -> Option<u64> {
    text.strip_prefix(": epoch ")?.trim_end().parse().ok()
}

/// Parses the id and the content of an event. The content is `None` for an unknown event type.
fn parse(text: &str) -> (Option<String>, Option<Result<Event, String>>) {
    let (mut id, mut name, mut data) = (None, None, None);
    for (field, value) in text.lines().filter_map(|line| line.split_once(':')) {
        let slot = match field {
            "id" => &mut id,
            "event" => &mut name,
            "data" => &mut data,
            _ => continue,
        };
        slot.get_or_insert(value.trim_start());
    }

    let item = || serde_json::from_str::<ListItem>(data.unwrap_or_default()).map_err(|error| error.to_string());
    let event = match name {
        Some("put") => Some(item().map(Event::Put)),
        Some("delete") => Some(item().map(Event::Delete)),
        Some("reset") => Some(Ok(Event::Reset)),
        Some("complete") => Some(Ok(Event::Complete)),
        _ => None,
    };
    (id.map(str::to_owned), event)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_complete_events_and_skips_unknown_ones() {
        let bytes = BytesMut::from(
            "retry: 1000\n\n:\nid: AQ\n\nevent: reset\ndata: {}\n\n\
             id: Ag\nevent: delete\ndata: {\"key\":\"a\",\"etag\":\"\\\"1-2-0\\\"\"}\n\nevent: put\ndata: {\n\nevent: pu",
        );
        let mut buffer = EventBuffer { bytes, searched: 0 };
        let mut read = Vec::new();
        while let Some(text) = buffer.take_event() {
            let (id, event) = parse(str::from_utf8(&text).unwrap());
            let reported = event.map(|event| match event {
                Ok(Event::Delete(item)) => format!("delete {} {}", item.key, item.etag),
                Ok(event) => format!("{event:?}"),
                Err(_) => "nonsense".to_owned(),
            });
            read.push(format!("{} {}", id.unwrap_or_default(), reported.unwrap_or_default()));
        }
        assert_eq!(read, [" ", "AQ ", " Reset", "Ag delete a \"1-2-0\"", " nonsense"]);
        assert_eq!(&buffer.bytes[..], b"event: pu");
    }

    proptest::proptest! {
        #[test]
        fn events_end_at_the_same_places_however_the_stream_is_cut(chunks in proptest::collection::vec("[a\n]{0,6}", 0..20)) {
            let mut buffer = EventBuffer::default();
            let mut events = Vec::new();
            for chunk in &chunks {
                buffer.bytes.extend_from_slice(chunk.as_bytes());
                events.extend(std::iter::from_fn(|| buffer.take_event()));
            }

            let stream = chunks.concat();
            let expected: Vec<_> = stream.split_inclusive("\n\n").filter(|text| text.ends_with("\n\n")).collect();
            proptest::prop_assert_eq!(events, expected);
        }
    }
}
