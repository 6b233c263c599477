//! Writes a page of records as the lines of a backup, for a client that accepts `application/jsonl`.
//!
//! Such a client can store the page as it is. The lines have no ETags, and the cursor is only in the `Kv-Next` header.

use http::request::Parts;
use http::{StatusCode, header};
use kvnode_api::record_line::{MEDIA_TYPE, RecordLine};
use protocol::key::Key;
use protocol::record::{Content, Record};

use crate::api::handlers::media;
use crate::api::item_json::ItemWriter;
use crate::api::key_text;
use crate::api::response::{HttpResponse, with_encoded_items};
use crate::api::types::times;

pub(super) fn are_accepted(parts: &Parts) -> bool {
    parts.headers.get(header::ACCEPT).is_some_and(|accepted| accepted == MEDIA_TYPE)
}

/// `item_bytes` estimates the size of all records.
pub(super) async fn encode(records: Vec<(Key, Record)>, item_bytes: usize) -> HttpResponse {
    let mut body = ItemWriter::new(Vec::new(), item_bytes);
    for (key, record) in records {
        let Content::Value(value) = record.content else { continue };
        let media_type = value.content_type.as_deref().map(media::split);
        let line = RecordLine {
            key: key_text::encode(key.as_bytes()).into(),
            // The writer fills in the value.
            value: "".into(),
            content_type: media_type.map(|(content_type, _)| content_type.into()),
            content_encoding: media_type.and_then(|(_, coding)| coding).map(Into::into),
            expires_at: value.expires_at.and_then(times::moment),
        };
        body.append(line, &value.bytes).await;
        body.text.push(b'\n');
    }
    with_encoded_items(StatusCode::OK, MEDIA_TYPE, body.text)
}
