//! Reads the keys of an etcd cluster through its JSON gateway, which etcd 3.4 and later serve on the client port.
//!
//! A listing reads all its pages at one revision. A compaction fails the listing or the watch, and a new pass follows.

mod pages;

use std::cell::{Cell, RefCell};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use formats::import::LeasedKeys;
use futures_util::stream;
use kvclient::line::Line;
use kvnode_api::key_text;
use kvnode_runtime::clock;
use reqwest::{Response, StatusCode, Url};
use serde::Deserialize;
use serde_json::{Value, json};

use self::pages::RangePager;
use super::http::{self, Variables};
use super::streams::{ChangeFeed, Listing, Notice, flatten, require_identity, with_probes};
use crate::error::{Error, ErrorKind};

const LEASE_HINT: &str = "leave such keys out with --leased-keys skip, or make them permanent with --leased-keys keep";

pub struct EtcdSource {
    client: reqwest::Client,
    members: Vec<Url>,
    /// The index of the member that has last answered.
    current: Cell<usize>,
    /// The body of a request to authenticate.
    login: Option<Value>,
    token: RefCell<Option<String>>,
    leased_keys: Option<LeasedKeys>,
}

/// The gateway writes numbers as strings, and leaves out fields that are empty or zero.
#[derive(Default, Deserialize)]
#[serde(default)]
struct EtcdEntry {
    key: String,
    value: String,
    lease: Option<String>,
}

#[derive(Deserialize)]
struct ResponseHeader {
    cluster_id: String,
    revision: String,
}

#[derive(Deserialize)]
struct RangeResponse {
    header: ResponseHeader,
    #[serde(default)]
    kvs: Vec<EtcdEntry>,
    #[serde(default)]
    more: bool,
    #[serde(default)]
    count: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct WatchResult {
    created: bool,
    canceled: bool,
    cancel_reason: String,
    events: Vec<WatchEvent>,
}

#[derive(Deserialize)]
struct WatchEvent {
    #[serde(rename = "type")]
    kind: Option<String>,
    kv: EtcdEntry,
}

#[derive(Deserialize)]
struct WatchMessage {
    result: Option<WatchResult>,
    #[serde(default)]
    error: Value,
}

impl EtcdSource {
    /// `addresses` are separated by commas.
    pub fn new(addresses: &str, variables: Variables<'_>, leased_keys: Option<LeasedKeys>) -> Result<Self, Error> {
        let login = variables("ETCDCTL_USER").map(|user| match (variables("ETCDCTL_PASSWORD"), user.split_once(':')) {
            (None, Some((name, password))) => json!({ "name": name, "password": password }),
            (password, _) => json!({ "name": user, "password": password.unwrap_or_default() }),
        });
        Ok(Self {
            members: addresses.split(',').map(http::parse_address).collect::<Result<_, _>>()?,
            client: http::build_client(variables, ["ETCDCTL_CACERT", "ETCDCTL_CERT", "ETCDCTL_KEY"])?,
            current: Cell::new(0),
            login,
            token: RefCell::default(),
            leased_keys,
        })
    }

    async fn post_once(
        &self,
        member: usize,
        path: &str,
        body: &Value,
        token: Option<String>,
    ) -> Result<Response, Error> {
        // Without this header, a watch stays open on a member that is cut off from the others.
        let mut request =
            self.client.post(format!("{}v3/{path}", self.members[member])).header("grpc-metadata-hasleader", "true");
        if let Some(token) = token {
            request = request.header("authorization", token);
        }
        http::send(request.json(body)).await
    }

    /// Sends a request to one member, and logs in first if there is no token or it has expired.
    async fn post(&self, member: usize, path: &str, body: &Value) -> Result<Response, Error> {
        let token = self.token.borrow().clone();
        if token.is_some() || self.login.is_none() {
            let response = self.post_once(member, path, body, token).await?;
            // A change of any user or role also ends a token, and is reported as a server error or a bad request.
            if response.status().is_success() || self.login.is_none() {
                return require_success(response).await;
            }
        }

        let login = self.login.as_ref().expect("invariant: only a source with a login gets here");
        let response = require_success(self.post_once(member, "auth/authenticate", login, None).await?).await?;
        let answer: Value = http::parse_json(&http::read_body(response).await?)?;
        let token = answer["token"].as_str().map(str::to_owned);
        self.token.replace(token.clone());
        require_success(self.post_once(member, path, body, token).await?).await
    }

    async fn read_range_from(&self, member: usize, request: &Value) -> Result<(RangeResponse, usize), Error> {
        let body = http::read_body(self.post(member, "kv/range", request).await?).await?;
        Ok((http::parse_json(&body)?, body.len()))
    }

    /// Tries each member, beginning with the one that has last answered.
    async fn on_any_member<T>(&self, call: impl AsyncFn(usize) -> Result<T, Error>) -> Result<T, Error> {
        let mut members_left = self.members.len();
        loop {
            let member = self.current.get();
            members_left -= 1;
            match call(member).await {
                Err(error) if error.kind == ErrorKind::Unavailable => {
                    self.current.set((member + 1) % self.members.len());
                    if members_left == 0 {
                        return Err(error);
                    }
                }
                result => return result,
            }
        }
    }

    pub(super) async fn identity(&self) -> Result<String, Error> {
        self.on_any_member(async |member| {
            let status = self.post(member, "cluster/member/list", &json!({})).await?;
            let status: Value = http::parse_json(&http::read_body(status).await?)?;
            let id = status["header"]["cluster_id"].as_str();
            id.map(describe_cluster).ok_or_else(|| Error::unavailable("etcd has not named its cluster"))
        })
        .await
    }

    /// Returns `None` as the value of a key that is left out.
    fn to_line(&self, EtcdEntry { key, value, lease }: EtcdEntry) -> Result<(Vec<u8>, Option<Line>), Error> {
        let key = STANDARD.decode(key).map_err(|_| Error::unavailable("etcd has sent a key that is not base64"))?;
        let text = key_text::encode(&key);
        match (lease.is_some_and(|lease| lease != "0"), self.leased_keys) {
            (true, None) => Err(Error::refused(format!("{text} has a lease, whose end is unknown"), LEASE_HINT)),
            (true, Some(LeasedKeys::Skip)) => Ok((key, None)),
            _ => {
                Ok((key, Some(Line { key: text, value, content_type: None, content_encoding: None, expires_at: None })))
            }
        }
    }

    pub(super) fn list<'a>(&'a self, prefix: &[u8]) -> Listing<'a, Line> {
        // Revision 0 is the newest one.
        let start = (RangePager::new(prefix), "0".to_owned(), None);
        flatten(stream::try_unfold(start, move |(mut pager, revision, cluster): (_, _, Option<String>)| async move {
            let Some((start, end, limit)) = pager.next_request() else { return Ok(None) };
            let request = json!({ "key": encode_bound(start), "range_end": encode_bound(&end), "limit": limit, "revision": revision });
            let (page, bytes) = self.on_any_member(async |member| self.read_range_from(member, &request).await).await?;
            let found = describe_cluster(&page.header.cluster_id);
            require_identity(&found, cluster.as_ref().unwrap_or(&found))?;

            let entries = page.kvs.into_iter().map(|entry| self.to_line(entry)).collect::<Result<Vec<_>, _>>()?;
            let keys = Vec::from_iter(entries.iter().map(|(key, _)| key.as_slice()));
            pager.advance(&keys, page.more, page.count.parse().unwrap_or_default(), bytes);

            let revision = if cluster.is_none() { page.header.revision } else { revision };
            let lines = Vec::from_iter(entries.into_iter().filter_map(|(key, line)| Some((key, line?))));
            Ok(Some((lines, (pager, revision, Some(found)))))
        }))
    }

    pub(super) async fn watch<'a>(&'a self, prefix: &'a [u8], identity: &'a str) -> Result<ChangeFeed<'a>, Error> {
        if self.leased_keys.is_none() {
            return Err(Error::usage("etcd may get keys with a lease while it is followed").hint(LEASE_HINT));
        }
        let range = json!({ "key": encode_bound(prefix), "range_end": encode_bound(&pages::end_of(prefix)) });
        let probe = json!({ "key": range["key"], "count_only": true });

        let open = async |member| {
            // A watch reports an expired token only as a cancellation, so the probe renews the token first.
            self.read_range_from(member, &probe).await?;
            let response = self.post(member, "watch", &json!({ "create_request": range })).await?;
            let mut stream = WatchStream { response, buffer: Vec::new() };
            match clock::until(clock::monotonic_now() + http::SILENCE_TIMEOUT, stream.next()).await {
                Some(Ok(result)) if result.created => Ok((member, stream)),
                Some(Err(error)) => Err(error),
                _ => Err(Error::unavailable("etcd has not confirmed the watch")),
            }
        };
        let (member, stream) = self.on_any_member(open).await?;

        let changes = flatten(stream::try_unfold(stream, move |mut stream| async move {
            let mut notices = Vec::new();
            for WatchEvent { kind, kv } in stream.next().await?.events {
                let (key, line) = self.to_line(kv)?;
                notices.push(Notice::SourceChange(key, line.filter(|_| kind.as_deref() != Some("DELETE"))));
            }
            Ok(Some((notices, stream)))
        }));

        // A paused member keeps its connections, so the probes go to the member that serves the watch.
        Ok(with_probes(changes, move || {
            let probe = probe.clone();
            async move {
                let probed = self.read_range_from(member, &probe).await;
                let (page, _) = probed.inspect_err(|_| self.current.set((member + 1) % self.members.len()))?;
                require_identity(&describe_cluster(&page.header.cluster_id), identity)
            }
        }))
    }
}

/// The body of a watch, which has one message on each line.
struct WatchStream {
    response: Response,
    buffer: Vec<u8>,
}

impl WatchStream {
    async fn next(&mut self) -> Result<WatchResult, Error> {
        let mut searched = 0;
        let end = loop {
            if let Some(found) = self.buffer[searched..].iter().position(|byte| *byte == b'\n') {
                break searched + found;
            }
            searched = self.buffer.len();
            match self.response.chunk().await.map_err(|error| http::transport_error(&error))? {
                Some(chunk) if searched + chunk.len() <= http::MAX_RESPONSE_BYTES => {
                    self.buffer.extend_from_slice(&chunk);
                }
                _ => return Err(Error::unavailable("etcd's watch has ended")),
            }
        };

        let message: WatchMessage = http::parse_json(self.buffer.drain(..=end).as_slice())?;
        match message.result {
            Some(result) if !result.canceled => Ok(result),
            // A compaction cancels a watch without a reason.
            Some(result) => Err(Error::unavailable(format!("etcd has canceled the watch {}", result.cancel_reason))),
            None => Err(Error::unavailable(format!("etcd's watch has failed: {}", message.error["message"]))),
        }
    }
}

fn describe_cluster(id: &str) -> String {
    format!("etcd {id}")
}

/// To etcd, a zero byte is the lowest key, and as the end of a range it means that there is no end.
fn encode_bound(key: &[u8]) -> String {
    STANDARD.encode(if key.is_empty() { &[0] } else { key })
}

async fn require_success(response: Response) -> Result<Response, Error> {
    let status = response.status();
    if status.is_success() {
        return Ok(response);
    }

    let body = http::read_reason(response).await;
    let document: Value = serde_json::from_str(&body).unwrap_or_default();
    let reason = document["message"].as_str().unwrap_or(&body);
    let message = format!("etcd has answered {status}: {reason}");
    let needs_login = ["user name is empty", "authentication failed"].iter().any(|text| reason.contains(text));
    Err(if reason.contains("CommonName") {
        Error::new(ErrorKind::Credentials, message).hint(
            "etcd's gateway cannot authenticate by a certificate's name; use a certificate without a common name, and \
             set ETCDCTL_USER",
        )
    } else if needs_login || [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN].contains(&status) {
        Error::new(ErrorKind::Credentials, message)
            .hint("set ETCDCTL_USER=NAME:PASSWORD to a user who may read the prefix")
    } else {
        Error::unavailable(message)
    })
}
