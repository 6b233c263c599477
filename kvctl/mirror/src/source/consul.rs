//! Reads the keys of a Consul cluster, with consistent reads and blocking queries.
//!
//! Consul returns a whole prefix in one response, and does not say which keys have changed. So each change leads to a pass.

use std::cell::Cell;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use kvclient::line::Line;
use kvnode_api::key_text;
use kvnode_runtime::clock;
use reqwest::{Response, StatusCode, Url};
use serde::Deserialize;

use super::http::{self, Variables};
use super::streams::{ChangeFeed, Notice};
use crate::error::{Error, ErrorKind};

pub(super) const HIDING_REASON: &str = "Consul's ACLs may hide keys; it reports that only from version 1.11 on, and only \
    to a token that may also read the agent";
/// The first version that says when ACLs have filtered a listing.
const REPORTS_FILTERING_SINCE: (u32, u32) = (1, 11);
/// Limits the passes while Consul's keys keep changing.
const MIN_CHANGE_INTERVAL: Duration = Duration::from_millis(500);

pub struct ConsulSource {
    client: reqwest::Client,
    address: Url,
    token: Option<String>,
    /// Whether the last listing may have been filtered without saying so.
    may_hide_keys: Cell<bool>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ConsulEntry {
    key: String,
    /// In base64, or `None` if it is empty.
    value: Option<String>,
    flags: u64,
}

impl ConsulSource {
    pub fn new(address: &str, variables: Variables<'_>) -> Result<Self, Error> {
        let token = variables("CONSUL_HTTP_TOKEN").or(http::read_file(variables, "CONSUL_HTTP_TOKEN_FILE")?);
        Ok(Self {
            address: http::parse_address(address)?,
            client: http::build_client(variables, ["CONSUL_CACERT", "CONSUL_CLIENT_CERT", "CONSUL_CLIENT_KEY"])?,
            token: token.map(|token| token.trim().to_owned()),
            may_hide_keys: Cell::new(true),
        })
    }

    pub(super) fn may_hide_keys(&self) -> bool {
        self.may_hide_keys.get()
    }

    async fn get(&self, path: &str) -> Result<Response, Error> {
        let mut request = self.client.get(format!("{}v1/{path}", self.address));
        if let Some(token) = &self.token {
            request = request.header("x-consul-token", token);
        }
        http::send(request).await
    }

    /// Consul has no cluster id that every token can read, and most datacenters have the default name.
    pub(super) async fn identity(&self) -> Result<String, Error> {
        let response = self.get("catalog/datacenters").await?;
        if !response.status().is_success() {
            return Err(to_error(response).await);
        }
        // The agent's own datacenter comes first.
        let datacenters: Vec<String> = http::parse_json(&http::read_body(response).await?)?;
        let own = datacenters.first().ok_or_else(|| Error::unavailable("Consul knows no datacenter"))?;
        Ok(format!("Consul's datacenter {own} at {}", self.address.authority()))
    }

    /// Reads a prefix from the leader. Returns the index, and the body unless no key has the prefix.
    async fn read(&self, prefix: &[u8], parameters: &str) -> Result<(u64, Option<Vec<u8>>), Error> {
        let response = self.get(&format!("kv/{}?consistent&{parameters}", key_text::encode(prefix))).await?;
        let header = |name| response.headers().get(name).and_then(|value| value.to_str().ok());
        if header("x-consul-results-filtered-by-acls") == Some("true") {
            return Err(Error::new(ErrorKind::Credentials, "Consul's ACLs hide some keys with this prefix")
                .hint("set CONSUL_HTTP_TOKEN to a token that may read all of them"));
        }

        // A 404 without an index comes from a proxy, and says nothing about the keys.
        let has_leader = header("x-consul-knownleader") == Some("true");
        let index = header("x-consul-index").and_then(|index| index.parse().ok()).filter(|_| has_leader);
        match (response.status(), index) {
            (StatusCode::OK, Some(index)) => Ok((index, Some(http::read_body(response).await?))),
            (StatusCode::NOT_FOUND, Some(index)) => Ok((index, None)),
            (StatusCode::OK, None) => Err(Error::unavailable("Consul has answered without a leader")),
            _ => Err(to_error(response).await),
        }
    }

    /// Whether ACLs are off, or Consul would say that they have filtered a listing.
    async fn shows_or_reports_all_keys(&self) -> Result<bool, Error> {
        let own_token = self.get("acl/token/self").await?;
        if own_token.status().is_server_error() {
            return Err(to_error(own_token).await);
        }
        if own_token.status() == StatusCode::UNAUTHORIZED {
            return Ok(http::read_reason(own_token).await.contains("ACL support disabled"));
        }

        let agent = http::read_body(self.get("agent/self").await?).await?;
        let agent: serde_json::Value = serde_json::from_slice(&agent).unwrap_or_default();
        let mut version = agent["Config"]["Version"].as_str().unwrap_or_default().split('.').map(str::parse::<u32>);
        let version = version.next().and_then(Result::ok).zip(version.next().and_then(Result::ok));
        Ok(self.token.is_some() && version.is_some_and(|version| version >= REPORTS_FILTERING_SINCE))
    }

    pub(super) async fn list(&self, prefix: &[u8]) -> Result<Vec<(Vec<u8>, Line)>, Error> {
        self.may_hide_keys.set(!self.shows_or_reports_all_keys().await?);
        let (_, Some(body)) = self.read(prefix, "recurse").await? else { return Ok(Vec::new()) };

        let mut entries: Vec<ConsulEntry> = http::parse_json(&body)?;
        entries.retain(|entry| entry.key.as_bytes().starts_with(prefix));
        entries.sort_unstable_by(|left, right| left.key.cmp(&right.key));
        let to_line = |ConsulEntry { key, value, flags }| {
            let content_type = (flags != 0).then(|| consul_proxy::saved::with_flags(flags));
            let (text, value) = (key_text::encode(key.as_bytes()), value.unwrap_or_default());
            (key.into_bytes(), Line { key: text, value, content_type, content_encoding: None, expires_at: None })
        };
        Ok(entries.into_iter().map(to_line).collect())
    }

    pub(super) async fn watch<'a>(&'a self, prefix: &'a [u8]) -> Result<ChangeFeed<'a>, Error> {
        // The index covers the whole prefix, and the separator keeps the response small.
        const SHORT_LISTING: &str = "keys&separator=/";
        let (index, _) = self.read(prefix, SHORT_LISTING).await?;

        let notices = stream::try_unfold(index, move |last_index| async move {
            clock::sleep(MIN_CHANGE_INTERVAL).await;
            let (index, _) = self.read(prefix, &format!("{SHORT_LISTING}&index={last_index}&wait=2s")).await?;
            Ok(Some((if index == last_index { Notice::Reachable } else { Notice::Unlisted }, index)))
        });
        Ok(notices.boxed_local())
    }
}

async fn to_error(response: Response) -> Error {
    let status = response.status();
    let message = format!("Consul has answered {status}: {}", http::read_reason(response).await);
    match status {
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => Error::new(ErrorKind::Credentials, message)
            .hint("set CONSUL_HTTP_TOKEN to a token that may read the prefix"),
        _ => Error::unavailable(message),
    }
}
