//! A page of records as the lines of a backup, which a backup can store without building its items.
//!
//! Nodes send that form if the request accepts it. A node of 0.9.0 sends an ordinary listing, which is converted here.

use bytes::Bytes;
use http::header;
use kvnode_api::headers::KV_NEXT;
use kvnode_api::record_line::{MEDIA_TYPE, RecordLine};
use kvnode_api::types::{ListItem, Outcome};

use super::call::BufferedResponse;
use super::line::Line;
use super::{Error, Page};

/// The lines of one page of a listing.
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct LinePage {
    /// The lines that have not been taken yet, each with its newline.
    text: Bytes,
    /// The cursor of the next page, if there is one.
    pub next: Option<String>,
}

impl LinePage {
    /// Converts listed items. Returns `None` if one was listed without its value.
    #[must_use]
    pub fn of(items: Vec<ListItem>) -> Option<Self> {
        let mut text = Vec::new();
        for item in items {
            Line::of(item)?.write(&mut text);
        }
        Some(Self { text: text.into(), next: None })
    }

    pub(super) fn from_response(response: BufferedResponse) -> Result<Self, Error> {
        if response.status.is_success() && response.header(&header::CONTENT_TYPE) == Some(MEDIA_TYPE) {
            let next = response.header(&KV_NEXT).map(str::to_owned);
            return Ok(Self { text: response.body, next });
        }
        let Page { items, next } = response.json()?;
        let page = Self::of(items).ok_or_else(|| bad_page("a key was listed without its value"))?;
        Ok(Self { next, ..page })
    }

    /// Returns the text of the lines that have not been taken.
    #[must_use]
    pub fn text(&self) -> &[u8] {
        &self.text
    }

    /// Removes the next line, and calls `read` with its text and its fields. Returns `None` at the end of the page.
    pub fn take_line<T>(&mut self, read: impl FnOnce(&[u8], RecordLine<'_>) -> T) -> Result<Option<T>, Error> {
        if self.text.is_empty() {
            return Ok(None);
        }
        let end = memchr::memchr(b'\n', &self.text).ok_or_else(|| bad_page("the last line is incomplete"))?;
        let text = self.text.split_to(end + 1);
        let line = RecordLine::parse(&text).map_err(bad_page)?;
        Ok(Some(read(&text, line)))
    }
}

#[expect(clippy::needless_pass_by_value, reason = "it is an argument of `map_err`")]
pub(super) fn bad_page(reason: impl ToString) -> Error {
    Error::BadAnswer { endpoint: "a node".to_owned(), reason: reason.to_string(), outcome: Outcome::NotApplied }
}
