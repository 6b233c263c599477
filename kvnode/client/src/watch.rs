//! Watches keys through whichever node answers, and goes on at another one where the last ended.
//!
//! It reads server-sent events (WHATWG HTML, section 9.2) as far as nodes use them. A node says every 10 s that it is there;
//! one that is silent for longer than [`SILENCE`] is left. Whether to try again when no node answers is the caller's
//! decision.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::BytesMut;
use futures_util::future::BoxFuture;
use http::{StatusCode, header};

use super::operations::with_query;
use super::retry::Backoff;
use super::send::{Answer, innermost};
use super::{Attempt, Client, Error};
use crate::clock;
use kvnode_api::key_text;
use kvnode_api::types::{ListItem, Outcome};

/// Two heartbeats and a half.
const SILENCE: Duration = Duration::from_secs(25);
/// Longest event taken, in bytes: a key with the longest value, as base64.
const MAX_EVENT_BYTES: usize = 64 * 1024 * 1024;

/// What a watcher is told.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// The key has this value.
    Put(ListItem),
    /// The key has none any more; with `expires_at` if its time was over.
    Delete(ListItem),
    /// Something may have been missed: all values follow, and a key that is not among them has none.
    Reset,
    /// All values that there were have been reported.
    Complete,
}

/// Keys that are watched.
pub struct Watching {
    client: Client,
    prefix: Vec<u8>,
    /// The encoded key, if only `prefix` itself is watched.
    only: Option<String>,
    with_present: bool,
    cursor: Option<String>,
    stream: Option<(String, reqwest::Response)>,
    buffer: BytesMut,
}

impl Client {
    /// Watches the keys that begin so. First come the values that they have, unless only changes are wanted.
    #[must_use]
    pub fn watch(&self, prefix: &[u8], with_present: bool) -> Watching {
        let (prefix, cursor, stream, buffer) = (prefix.to_vec(), None, None, BytesMut::new());
        Watching { client: self.clone(), prefix, only: None, with_present, cursor, stream, buffer }
    }

    /// The same for exactly one key.
    #[must_use]
    pub fn watch_key(&self, key: &[u8], with_present: bool) -> Watching {
        Watching { only: Some(key_text::encode(key)), ..self.watch(key, with_present) }
    }
}

impl Watching {
    /// Where a later watch can go on: the id of the last event that had one.
    #[must_use]
    pub fn cursor(&self) -> Option<&str> {
        self.cursor.as_deref()
    }

    /// Goes on from there.
    #[must_use]
    pub fn from(self, cursor: Option<String>) -> Self {
        Self { cursor, ..self }
    }

    /// The next event. After an error it may be called again, and goes on where it was.
    ///
    /// # Errors
    /// No node took the watch.
    pub fn next_event(&mut self) -> BoxFuture<'_, Result<Event, Error>> {
        // Boxed, so that it is compiled here, where programs are optimised.
        Box::pin(async move {
            loop {
                while let Some(text) = take_event(&mut self.buffer) {
                    let (id, event) = parse(&text);
                    self.cursor = id.or(self.cursor.take());
                    match event {
                        Some(Ok(Event::Put(item) | Event::Delete(item)))
                            if self.only.as_ref().is_some_and(|only| *only != item.key) => {}
                        Some(Ok(event)) => return Ok(event),
                        Some(Err(reason)) => return Err(self.bad(reason)),
                        None => {}
                    }
                }
                self.read().await?;
            }
        })
    }

    fn bad(&mut self, reason: String) -> Error {
        let endpoint = self.stream.take().map(|(endpoint, _)| endpoint).unwrap_or_default();
        Error::BadAnswer { endpoint, reason, outcome: Outcome::NotApplied }
    }

    /// Takes more of the stream; one that is over is begun anew.
    async fn read(&mut self) -> Result<(), Error> {
        let Some((_, stream)) = &mut self.stream else {
            self.buffer.clear();
            self.stream = Some(self.open().await?);
            return Ok(());
        };
        match clock::until(clock::monotonic_now() + SILENCE, stream.chunk()).await {
            Some(Ok(Some(chunk))) if self.buffer.len() + chunk.len() <= MAX_EVENT_BYTES => {
                self.buffer.extend_from_slice(&chunk);
            }
            // It ended, broke or fell silent: another node goes on.
            _ => {
                self.stream = None;
                self.client.preferred.fetch_add(1, Ordering::Relaxed);
            }
        }
        Ok(())
    }

    async fn open(&self) -> Result<(String, reqwest::Response), Error> {
        if self.only.is_some() {
            match self.open_by("key").await {
                // A node of release 0.2.0 watches only prefixes. `next_event` drops the events of other keys.
                Err(error)
                    if error.problem().is_some_and(|problem| problem.detail.contains("no parameter \"key\"")) => {}
                opened => return opened,
            }
        }
        self.open_by("prefix").await
    }

    async fn open_by(&self, parameter: &'static str) -> Result<(String, reqwest::Response), Error> {
        let mut backoff = Backoff::until(clock::monotonic_now() + self.client.timeout);
        loop {
            let mut is_worth_another_round = false;
            let opened = self.try_endpoints(parameter, &mut is_worth_another_round).await;
            if opened.is_ok() || !is_worth_another_round || !backoff.wait().await {
                return opened;
            }
        }
    }

    async fn try_endpoints(
        &self,
        parameter: &'static str,
        is_worth_another_round: &mut bool,
    ) -> Result<(String, reqwest::Response), Error> {
        let (client, mut attempts, mut refused) = (&self.client, Vec::new(), None);
        let mut pairs = vec![("watch", "true".to_owned()), (parameter, key_text::encode(&self.prefix))];
        pairs.extend((!self.with_present).then(|| ("present", "false".to_owned())));
        pairs.extend(self.cursor.clone().map(|cursor| ("cursor", cursor)));
        let path = with_query("/v1/kv".to_owned(), &pairs);
        let first = client.preferred.load(Ordering::Relaxed);
        for turn in 0..client.endpoints.len() {
            let index = (first + turn) % client.endpoints.len();
            let endpoint = client.endpoints[index].clone();
            let mut request = client.http.get(format!("{endpoint}{path}"));
            if let Some(authorization) = &client.authorization {
                request = request.header(header::AUTHORIZATION, authorization.clone());
            }
            let answered = clock::until(clock::monotonic_now() + client.timeout, request.send()).await;
            match answered {
                Some(Ok(response)) if response.status() == StatusCode::OK => {
                    client.preferred.store(index, Ordering::Relaxed);
                    return Ok((endpoint, response));
                }
                Some(Ok(response)) => {
                    let (status, headers) = (response.status(), response.headers().clone());
                    let body = response.bytes().await.unwrap_or_default();
                    let answer = Answer { endpoint, status, headers, body, outcome_if_bad: Outcome::NotApplied };
                    let Some(cause) = answer.unavailable() else {
                        *is_worth_another_round = false;
                        return Err(answer.into_error());
                    };
                    *is_worth_another_round |= client.is_worth_another_round(cause, true);
                    refused = Some(answer.into_error());
                }
                Some(Err(error)) => attempts.push(Attempt { endpoint, reason: innermost(&error) }),
                None => attempts.push(Attempt { endpoint, reason: "no response before the deadline".to_owned() }),
            }
        }
        Err(refused.unwrap_or(Error::Unreachable { attempts }))
    }
}

/// The lines of the first whole event in the buffer.
fn take_event(buffer: &mut BytesMut) -> Option<String> {
    let end = buffer.windows(2).position(|pair| pair == b"\n\n")?;
    Some(String::from_utf8_lossy(&buffer.split_to(end + 2)).into_owned())
}

/// The id of an event, if it has one, and what it tells; nothing if it is none of those that are known.
fn parse(text: &str) -> (Option<String>, Option<Result<Event, String>>) {
    let field = |name: &str| {
        let value = |line: &str| Some(line.strip_prefix(name)?.strip_prefix(':')?.trim_start().to_owned());
        text.lines().find_map(value)
    };
    let item = || {
        let data = field("data").unwrap_or_default();
        serde_json::from_str::<ListItem>(&data).map_err(|error| error.to_string())
    };
    let event = match field("event").as_deref() {
        Some("put") => Some(item().map(Event::Put)),
        Some("delete") => Some(item().map(Event::Delete)),
        Some("reset") => Some(Ok(Event::Reset)),
        Some("complete") => Some(Ok(Event::Complete)),
        _ => None,
    };
    (field("id"), event)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_read_whole_and_others_are_skipped() {
        let mut buffer = BytesMut::from(
            "retry: 1000\n\n:\nid: AQ\n\nevent: reset\ndata: {}\n\n\
             id: Ag\nevent: delete\ndata: {\"key\":\"a\",\"etag\":\"\\\"1-2-0\\\"\"}\n\nevent: put\ndata: {\n\nevent: pu",
        );
        let mut read = Vec::new();
        while let Some(text) = take_event(&mut buffer) {
            let (id, event) = parse(&text);
            let reported = event.map(|event| match event {
                Ok(Event::Delete(item)) => format!("delete {} {}", item.key, item.etag),
                Ok(event) => format!("{event:?}"),
                Err(_) => "nonsense".to_owned(),
            });
            read.push(format!("{} {}", id.unwrap_or_default(), reported.unwrap_or_default()));
        }
        assert_eq!(read, [" ", "AQ ", " Reset", "Ag delete a \"1-2-0\"", " nonsense"]);
        assert_eq!(&buffer[..], b"event: pu");
    }
}
