//! `kvctl kv list`: streams keys in byte order, page by page.
//!
//! The listing is not a snapshot: each page is a separate quorum read. Keys that are not printable on one line are
//! shown percent-encoded, with a warning.

use std::borrow::Cow;
use std::io::IsTerminal;
use std::os::unix::ffi::OsStrExt;

use formats::printed;
use kvclient::{Form, ListQuery};
use kvnode_api::key_text;
use kvnode_api::types::{CommonPrefix, ListItem, times};
use kvnode_runtime::clock;

use super::RequestArgs;
use super::key::{KeyEncoding, PrefixFlag, decode, encode};
use crate::data::keys;
use crate::data::keys::list::DelimitedEntry;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::ui::OutputMode;
use crate::ui::table::{format_age, format_bytes};

/// List keys.
#[derive(Debug, clap::Args)]
pub struct KeyListArgs {
    /// List only keys with this prefix
    #[arg(default_value = "")]
    pub prefix: std::ffi::OsString,
    #[command(flatten)]
    prefix_flag: PrefixFlag,
    /// Start at this key (inclusive)
    #[arg(long, value_name = "KEY")]
    pub start: Option<std::ffi::OsString>,
    /// Stop before this key (exclusive)
    #[arg(long, value_name = "KEY")]
    pub end: Option<std::ffi::OsString>,
    /// Show keys that contain this text after the prefix as one common prefix, like a directory
    #[arg(long, value_name = "TEXT")]
    pub delimiter: Option<std::ffi::OsString>,
    /// Maximum number of keys to list [default: all]
    #[arg(long, value_name = "N")]
    pub limit: Option<usize>,
    /// Also show sizes and TTLs; the nodes must read every value for this [default: on a terminal]
    #[arg(short, long)]
    pub long: bool,
    /// Also show values in base64; needs -o json or jsonl
    #[arg(long)]
    pub values: bool,
    /// Encoding of keys in arguments and output [default: text; with -o json or jsonl, percent plus a text field]
    #[arg(long, value_enum)]
    pub key_encoding: Option<KeyEncoding>,
    #[command(flatten)]
    pub carried: RequestArgs,
}

fn build_query(list: &KeyListArgs, encoding: KeyEncoding, with_details: bool) -> Result<ListQuery, CommandError> {
    let decode_argument = |text: &std::ffi::OsString| decode(text.as_bytes(), encoding);
    let request_flags = &list.carried;
    Ok(ListQuery {
        prefix: decode_argument(list.prefix_flag.or_positional(&list.prefix)?)?,
        start: list.start.as_ref().map(decode_argument).transpose()?,
        end: list.end.as_ref().map(decode_argument).transpose()?,
        limit: list.limit,
        values: list.values,
        form: with_details.then_some(Form::Details),
        consistency: Some(request_flags.consistency.into()),
        timeout: Some(request_flags.timeout),
        ..ListQuery::default()
    })
}

pub(super) async fn run(session: &Session, list: &KeyListArgs) -> Result<Exit, CommandError> {
    if list.values && !session.is_machine_readable() {
        return Err(
            CommandError::usage("values can be binary, so they cannot be shown in a table").hint("add -o jsonl")
        );
    }

    let encoding = list.key_encoding.unwrap_or_default();
    let is_terminal_table = session.settings.output == OutputMode::Table && std::io::stdout().is_terminal();
    let is_long = list.long || is_terminal_table;
    let query = build_query(list, encoding, is_long)?;
    let client = list.carried.client(session)?;

    let mut printer = KeyPrinter {
        session,
        requested_encoding: list.key_encoding,
        is_long,
        is_first_row: true,
        json_entries: Vec::new(),
        unprintable_keys: 0,
    };
    if let Some(delimiter) = &list.delimiter {
        let delimiter = decode(delimiter.as_bytes(), encoding)?;
        keys::list::run_delimited(&client, query, &delimiter, |page| printer.print_page(page)).await?;
    } else {
        keys::list::run(&client, query, |page| printer.print_page(page)).await?;
    }

    printer.finish()?;
    Ok(Exit::Ok)
}

/// Prints the entries of a listing as they arrive.
struct KeyPrinter<'a> {
    session: &'a Session,
    requested_encoding: Option<KeyEncoding>,
    /// Whether the table shows sizes and TTLs.
    is_long: bool,
    is_first_row: bool,
    /// JSON is a single array, which is printed at the end.
    json_entries: Vec<DelimitedEntry>,
    unprintable_keys: usize,
}

impl KeyPrinter<'_> {
    fn print_page(&mut self, entries: Vec<DelimitedEntry>) -> Result<(), CommandError> {
        let mut lines = Vec::with_capacity(entries.len());
        for entry in entries {
            self.add(entry, &mut lines)?;
        }
        self.session.ui.lines(&lines)?;
        self.session.ui.stop_if_output_closed()
    }

    fn add(&mut self, mut entry: DelimitedEntry, lines: &mut Vec<String>) -> Result<(), CommandError> {
        // JSON keeps the server's percent-encoding unless another encoding was requested.
        if self.session.is_machine_readable()
            && let Some(encoding) = self.requested_encoding
        {
            let fits_encoding = reencode_key(key_or_prefix(&mut entry), encoding)?;
            if !fits_encoding {
                self.unprintable_keys += 1;
            }
        }

        match (self.session.settings.output, entry) {
            (OutputMode::Json, entry) => self.json_entries.push(entry),
            (OutputMode::Jsonl, DelimitedEntry::Key(item)) => lines.push(printed::item_json(&item)),
            (OutputMode::Jsonl, DelimitedEntry::Prefix(common)) => lines.push(printed::prefix_json(&common)),
            (OutputMode::Table, entry) => self.add_row(&entry, lines)?,
        }
        Ok(())
    }

    /// Adds a key's row, with its size and TTL if they are known.
    fn add_row(&mut self, entry: &DelimitedEntry, lines: &mut Vec<String>) -> Result<(), CommandError> {
        if self.is_first_row && self.is_long {
            lines.push(row("size", "expires", "key"));
        }
        self.is_first_row = false;

        let (DelimitedEntry::Key(ListItem { key, .. }) | DelimitedEntry::Prefix(CommonPrefix { prefix: key, .. })) =
            entry;
        let shown =
            encode(&decode_listed_key(key)?, self.requested_encoding.unwrap_or_default()).unwrap_or_else(|| {
                // The server lists keys percent-encoded.
                self.unprintable_keys += 1;
                key.clone()
            });

        lines.push(match entry {
            DelimitedEntry::Key(item @ ListItem { size: Some(size), .. }) => {
                row(&format_bytes(*size), &format_remaining_ttl(item, clock::wall_micros()), &shown)
            }
            DelimitedEntry::Prefix(_) if self.is_long => row("-", "-", &shown),
            _ => shown,
        });
        Ok(())
    }

    /// Prints the JSON array, if that is the format, and warns of keys that the encoding could not represent.
    fn finish(self) -> Result<(), CommandError> {
        let Self { session, json_entries, unprintable_keys, .. } = self;
        if session.settings.output == OutputMode::Json {
            session.ui.json(&json_entries)?;
        }
        if unprintable_keys > 0 {
            session.ui.warn(format!(
                "{unprintable_keys} keys are not plain text and are shown percent-encoded; to encode all keys, \
                 use --key-encoding percent"
            ));
        }
        Ok(())
    }
}

fn row(size: &str, expires: &str, key: &str) -> String {
    format!("{size:>10}  {expires:<7}  {key}")
}

fn decode_listed_key(percent_encoded: &str) -> Result<Cow<'_, [u8]>, CommandError> {
    key_text::decode(percent_encoded.as_bytes())
        .map_err(|error| CommandError::failed("the server sent a key that cannot be read").because(&error))
}

/// Re-encodes a key for JSON output, so that `kv get` accepts it. Returns false if the encoding cannot represent it.
fn reencode_key(key: &mut String, encoding: KeyEncoding) -> Result<bool, CommandError> {
    let bytes = decode_listed_key(key)?;
    // `encode` refuses text with control characters such as line breaks. JSON can escape them, so any UTF-8 will do
    // here.
    let text = match encoding {
        KeyEncoding::Text => std::str::from_utf8(&bytes).ok().map(str::to_owned),
        _ => encode(&bytes, encoding),
    };
    let Some(text) = text else { return Ok(false) };
    *key = text;
    Ok(true)
}

fn key_or_prefix(entry: &mut DelimitedEntry) -> &mut String {
    match entry {
        DelimitedEntry::Key(item) => &mut item.key,
        DelimitedEntry::Prefix(common) => &mut common.prefix,
    }
}

/// Formats a value's remaining TTL.
fn format_remaining_ttl(item: &ListItem, now_micros: u64) -> String {
    let end = item.expires_at.as_deref().and_then(times::parse_moment);
    end.map_or_else(|| "never".to_owned(), |end| format_age(end.saturating_sub(now_micros) / 1_000_000))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listed_keys_are_valid_arguments_for_get() {
        fn check(key: &str, encoding: KeyEncoding, expected: Option<&str>) {
            let item = format!(r#"{{"key":"{key}","etag":""}}"#);
            let mut item: ListItem = serde_json::from_str(&item).expect("an item");
            assert_eq!(reencode_key(&mut item.key, encoding).expect("readable"), expected.is_some());
            assert_eq!(item.key, expected.unwrap_or(key));
            if expected.is_some() {
                assert_eq!(
                    decode(item.key.as_bytes(), encoding).expect("taken"),
                    &*decode_listed_key(key).expect("valid")
                );
            }
        }
        check("my%20key", KeyEncoding::Text, Some("my key"));
        check("a%0Ab", KeyEncoding::Text, Some("a\nb"));
        check("%FF", KeyEncoding::Text, None);
        check("my%20key", KeyEncoding::Percent, Some("my%20key"));
        check("%FF", KeyEncoding::Base64, Some("/w=="));
    }

    #[test]
    fn rows_show_size_and_ttl_before_the_key() {
        let now = times::parse_moment("2026-01-31T12:00:00Z").expect("a moment");
        let item = r#"{"key":"a","etag":"","size":1300000,"expires_at":"2026-01-31T13:30:00Z"}"#;
        let mut item: ListItem = serde_json::from_str(item).expect("an item");
        assert_eq!(row(&format_bytes(1_300_000), &format_remaining_ttl(&item, now), "a"), "   1.2 MiB  1h       a");
        item.expires_at = None;
        assert_eq!(format_remaining_ttl(&item, now), "never");
    }
}
