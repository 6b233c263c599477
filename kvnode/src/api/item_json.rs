//! Encodes stored values into JSON a slice at a time, for listings and watch events.
//!
//! Serde would copy a value's base64 text and search it for characters to escape, which holds the event loop for
//! milliseconds per megabyte. So an item is serialized with an empty `value`, and the base64 is written into that gap.

use kvnode_api::value_text;
use protocol::key::Key;
use serde::Serialize;

use crate::runtime::sliced::SLICE_BYTES;

/// This cannot occur inside a JSON string, where quotes are escaped.
const EMPTY_VALUE: &[u8] = br#","value":"""#;

/// A text that is being built from items.
pub(super) struct ItemWriter {
    pub(super) text: Vec<u8>,
    /// The length at which the writer yields next. It yields as often as the connection that sends the text.
    yield_at: usize,
    /// The fields that follow the current value.
    tail: Vec<u8>,
}

impl ItemWriter {
    /// Continues `text`, and makes room for items of this size, because growing would copy megabytes at once.
    pub(super) fn new(mut text: Vec<u8>, item_bytes: usize) -> Self {
        text.reserve(value_text::encoded_length(item_bytes));
        Self { text, yield_at: SLICE_BYTES, tail: Vec::new() }
    }

    /// Makes [`ItemWriter::append`] finish at its first poll.
    pub(super) fn without_yields(self) -> Self {
        Self { yield_at: usize::MAX, ..self }
    }

    /// Appends an item as JSON, with `value` in base64 in its `value` field. Unless `value` is empty, that field must
    /// serialize as an empty string, and must not be the first one, because it is found by its leading comma.
    pub(super) async fn append(&mut self, item: impl Serialize, value: &[u8]) {
        let start = self.text.len();
        serde_json::to_writer(&mut self.text, &item).expect("invariant: API bodies serialize");
        if !value.is_empty() {
            // Set aside everything from the value's closing quote on, write the value, and put that tail back.
            let mut windows = self.text[start..].windows(EMPTY_VALUE.len());
            // The search starts at the end, because the key before the value may be long.
            let field_offset = windows.rposition(|window| window == EMPTY_VALUE);
            let field_start = start + field_offset.expect("invariant: the item has an empty value");
            let closing_quote = field_start + EMPTY_VALUE.len() - 1;
            self.tail.extend_from_slice(&self.text[closing_quote..]);
            self.text.truncate(closing_quote);
            // Base64 turns 3 bytes into 4, so a full slice yields `SLICE_BYTES` of text and needs no padding.
            for slice in value.chunks(SLICE_BYTES / 4 * 3) {
                self.yield_if_due().await;
                value_text::append(slice, &mut self.text);
            }
            self.text.append(&mut self.tail);
        }
        self.yield_if_due().await;
    }

    async fn yield_if_due(&mut self) {
        // Another request needs several turns of the event loop, and should not wait for a large item in each.
        while self.text.len() >= self.yield_at {
            self.yield_at += SLICE_BYTES;
            tokio::task::yield_now().await;
        }
    }
}

/// Estimates the size of an item for [`ItemWriter::new`]. The key occurs twice, and the other fields are short.
pub(super) fn estimate_item_bytes(key: &Key, value_bytes: usize) -> usize {
    2 * key.as_bytes().len() + value_bytes + 192
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn a_value_is_encoded_as_serde_does_it_and_yields_after_each_slice() {
        let item = |value: String| json!({ "text": r#","value":"""#, "value": value, "version": "1" });
        let slice = SLICE_BYTES / 4 * 3;
        for (length, yields) in [(0, 0), (1, 0), (2, 0), (3, 0), (slice, 1), (slice + 1, 1), (5 * slice + 2, 5)] {
            let value: Vec<u8> = (0..=250).cycle().take(length).collect();
            let new = || ItemWriter::new(b"data: ".to_vec(), length);
            for (mut writer, yields) in [(new(), yields), (new().without_yields(), 0)] {
                let mut appending = Box::pin(writer.append(item(String::new()), &value));
                assert!((0..yields).all(|_| appending.as_mut().now_or_never().is_none()), "{length}");
                appending.now_or_never().expect("no more yields");
                assert_eq!(writer.text, format!("data: {}", item(value_text::encode(&value))).as_bytes());
            }
        }
    }
}
