//! The benchmark's operations in kvstore's REST API.
//!
//! A listing is parsed as an application would parse it, but its items are only counted, as they are for etcd.

use std::pin::Pin;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::FutureExt as _;
use http::header::{ETAG, IF_MATCH, IF_NONE_MATCH};
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use kvnode_api::headers::IDEMPOTENCY_KEY;
use kvnode_api::types::BatchResponse;
use kvnode_runtime::clock;
use load::connection::{Connection, LoadFailure};
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::clients::{BatchClient, CoordinationClient, Watch, to_load_failure, with_timeout};

const WATCH_TIMEOUT: Duration = Duration::from_secs(30);

impl BatchClient for Connection {
    async fn put_all(&mut self, items: &[(String, Bytes)]) -> Result<(), LoadFailure> {
        let encode_put = |(key, value): &(String, Bytes)| {
            format!(r#"{{"op":"put","key":"{key}","value":"{}"}}"#, STANDARD.encode(value))
        };
        let operations: Vec<String> = items.iter().map(encode_put).collect();
        let body = format!(r#"{{"operations":[{}]}}"#, operations.join(","));
        let (status, response) = self.exchange(Method::POST, "/v1/batch?timeout=20s", body.into()).await?;
        let response: BatchResponse =
            serde_json::from_slice(&response).map_err(|_| LoadFailure::Status(status.as_u16()))?;

        // Each put has an HTTP status of its own, and only 2xx is a success.
        let failed = response.results.iter().find(|result| result.status >= 300);
        failed.map_or(Ok(()), |result| Err(LoadFailure::Status(result.status)))
    }
}

#[derive(Deserialize)]
struct ListingPage {
    items: Vec<IgnoredAny>,
}

fn extract_etag(status: StatusCode, mut headers: HeaderMap) -> Result<HeaderValue, LoadFailure> {
    match headers.remove(ETAG) {
        Some(etag) if status.is_success() => Ok(etag),
        _ => Err(LoadFailure::Status(status.as_u16())),
    }
}

impl CoordinationClient for Connection {
    type Version = HeaderValue;
    type Watch = WatchEvents;

    async fn list(&mut self, prefix: &str, limit: u64, with_values: bool) -> Result<usize, LoadFailure> {
        let path = format!("/v1/kv?prefix={prefix}&limit={limit}&values={with_values}");
        let (status, body) = self.exchange(Method::GET, &path, Bytes::new()).await?;
        let page: ListingPage = serde_json::from_slice(&body).map_err(|_| LoadFailure::Status(status.as_u16()))?;
        Ok(page.items.len())
    }

    async fn read(&mut self, key: &str) -> Result<(Bytes, HeaderValue), LoadFailure> {
        let (status, headers, value) =
            self.exchange_with(Method::GET, &format!("/v1/kv/{key}"), None, Bytes::new()).await?;
        Ok((value, extract_etag(status, headers)?))
    }

    /// Returns the new ETag, or `None` if the key lacks the `expected` one. Without `expected`, the key must be absent.
    async fn swap(
        &mut self,
        key: &str,
        expected: Option<&HeaderValue>,
        value: Bytes,
    ) -> Result<Option<HeaderValue>, LoadFailure> {
        let condition =
            expected.map_or((IF_NONE_MATCH, HeaderValue::from_static("*")), |etag| (IF_MATCH, etag.clone()));
        let (status, headers, _) =
            self.exchange_with(Method::PUT, &format!("/v1/kv/{key}"), Some(condition), value).await?;
        if status == StatusCode::PRECONDITION_FAILED {
            return Ok(None);
        }
        extract_etag(status, headers).map(Some)
    }

    async fn increment(&mut self, key: &str) -> Result<(), LoadFailure> {
        let (status, _) = self.exchange(Method::POST, &format!("/v1/kv/{key}?op=increment"), Bytes::new()).await?;
        if status.is_success() { Ok(()) } else { Err(LoadFailure::Status(status.as_u16())) }
    }

    /// Puts the value with a new idempotency key.
    async fn put_once(&mut self, key: &str, value: Bytes) -> Result<(), LoadFailure> {
        // A UUID of version 7: 48 bits of time, the version and variant, and 48 random bits.
        let millis = clock::wall_micros() / 1000;
        let time_high = millis >> 16;
        let time_low = millis & 0xffff;
        let random_48_bits = rand::random::<u64>() >> 16;
        let uuid = format!("{time_high:08x}-{time_low:04x}-7000-8000-{random_48_bits:012x}");
        let header = (IDEMPOTENCY_KEY, HeaderValue::try_from(uuid).map_err(to_load_failure)?);

        let (status, headers, _) =
            self.exchange_with(Method::PUT, &format!("/v1/kv/{key}"), Some(header), value).await?;
        extract_etag(status, headers).map(drop)
    }

    async fn watch(self, key: &str) -> Result<WatchEvents, LoadFailure> {
        let (body, connection) = self.stream(&format!("/v1/kv?watch&key={key}")).await?;
        let mut events = WatchEvents { body, connection: Box::pin(connection.map(drop)), text: String::new() };
        events.skip_past("event: complete").await?;
        Ok(events)
    }
}

pub(crate) struct WatchEvents {
    body: Incoming,
    connection: Pin<Box<dyn Future<Output = ()>>>,
    text: String,
}

impl WatchEvents {
    /// Reads the response until `wanted` appears, and discards the text up to and including it.
    async fn skip_past(&mut self, wanted: &str) -> Result<(), LoadFailure> {
        loop {
            if let Some(at) = self.text.find(wanted) {
                self.text.drain(..at + wanted.len());
                return Ok(());
            }
            let next = async { self.body.frame().await.ok_or(LoadFailure::Broken)?.map_err(to_load_failure) };
            // The connection must be polled for frames to arrive. It completes only when it has closed.
            let frame = tokio::select! {
                biased;
                frame = with_timeout(WATCH_TIMEOUT, next) => frame?,
                () = &mut self.connection => return Err(LoadFailure::Broken),
            };
            self.text += &String::from_utf8_lossy(&frame.into_data().unwrap_or_default());
        }
    }
}

impl Watch for WatchEvents {
    async fn wait_for_value(&mut self, value: &[u8]) -> Result<(), LoadFailure> {
        self.skip_past(&format!(r#""value":"{}""#, STANDARD.encode(value))).await
    }
}
