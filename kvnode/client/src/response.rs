//! Parses the status, headers and JSON body of a response into typed results.
//!
//! A response that does not parse becomes [`Error::BadAnswer`], never a default value.

use std::time::Duration;

use http::header::HeaderName;
use serde::de::DeserializeOwned;

use super::call::BufferedResponse;
use super::retry::FailureSource;
use super::{Error, Receipt};
use kvnode_api::types::Problem;

impl BufferedResponse {
    /// Parses the problem document, which a node sends with every error.
    pub(super) fn problem(&self) -> Option<Problem> {
        serde_json::from_slice(&self.body).ok()
    }

    /// Returns whether a node or a gateway sent this response, if the status is 502, 503 or 504.
    pub(super) fn unavailability_source(&self) -> Option<FailureSource> {
        match self.status.as_u16() {
            502..=504 if self.problem().is_some() => Some(FailureSource::Node),
            502..=504 => Some(FailureSource::Gateway),
            _ => None,
        }
    }

    /// Returns how long to wait before a retry, if the status is 429.
    pub(super) fn retry_after(&self) -> Option<Duration> {
        if self.status != http::StatusCode::TOO_MANY_REQUESTS {
            return None;
        }
        let seconds = self.header(&http::header::RETRY_AFTER).and_then(|text| text.parse::<u32>().ok());
        Some(Duration::from_secs(seconds.unwrap_or(1).max(1).into()))
    }

    /// Converts an unsuccessful response into an error.
    pub(super) fn into_error(self) -> Error {
        match self.problem() {
            Some(problem) => Error::Refused { endpoint: self.endpoint, problem: Box::new(problem) },
            None if self.unavailability_source().is_some() => {
                let reason = format!("a load balancer or proxy returned {}", self.status);
                Error::NoAnswer { endpoint: self.endpoint, reason, outcome: self.outcome_if_unusable }
            }
            None => self.bad_response_error(format!("status {} without a problem document", self.status)),
        }
    }

    /// Parses the JSON body, or returns the error of an unsuccessful response.
    pub(super) fn json<T: DeserializeOwned>(self) -> Result<T, Error> {
        if !self.status.is_success() {
            return Err(self.into_error());
        }
        serde_json::from_slice(&self.body).map_err(|error| self.bad_response_error(error.to_string()))
    }

    /// Returns the body as text, whatever the status.
    pub(super) fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    pub(super) fn header(&self, name: &HeaderName) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    pub(super) fn required_header(&self, name: &HeaderName) -> Result<String, Error> {
        let text = self.header(name).map(str::to_owned);
        text.ok_or_else(|| self.bad_response_error(format!("the header {name} is missing")))
    }

    /// Parses the receipt of a write from the headers.
    pub(super) fn receipt(&self) -> Result<Receipt, Error> {
        let acks = self.required_header(&kvnode_api::headers::KV_ACKS)?;
        let (replicas_acked, replicas_total, zones_acked) = parse_acks(&acks)
            .ok_or_else(|| self.bad_response_error(format!("{acks:?} is not a valid acknowledgement count")))?;
        Ok(Receipt {
            created: self.status == http::StatusCode::CREATED,
            etag: self.required_header(&http::header::ETAG)?,
            replicas_acked,
            replicas_total,
            zones_acked,
            epoch: self.epoch()?,
        })
    }

    /// Returns the version of a write.
    pub(super) fn version(&self) -> Result<String, Error> {
        self.required_header(&kvnode_api::headers::KV_VERSION)
    }

    /// Returns the ring epoch under which the operation ran.
    pub(super) fn epoch(&self) -> Result<u64, Error> {
        let text = self.required_header(&kvnode_api::headers::KV_EPOCH)?;
        text.parse().map_err(|_| self.bad_response_error(format!("{text:?} is not an epoch")))
    }

    pub(super) fn bad_response_error(&self, reason: String) -> Error {
        Error::BadAnswer { endpoint: self.endpoint.clone(), reason, outcome: self.outcome_if_unusable }
    }
}

/// Parses a `Kv-Acks` header such as `replicas=3/3; zones=3`.
fn parse_acks(text: &str) -> Option<(usize, usize, usize)> {
    let (replicas, zones) = text.strip_prefix("replicas=")?.split_once("; zones=")?;
    let (acked, total) = replicas.split_once('/')?;
    Some((acked.parse().ok()?, total.parse().ok()?, zones.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn receipts_parse_exactly() {
        assert_eq!(parse_acks("replicas=2/3; zones=2"), Some((2, 3, 2)));
        for bad in ["", "replicas=2; zones=2", "replicas=2/3;zones=2", "replicas=a/3; zones=2"] {
            assert_eq!(parse_acks(bad), None, "{bad}");
        }
    }
}
