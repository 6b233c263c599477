//! Parses the JSON formats: kvctl's lines and backups, arrays, and the exports of etcd and Consul.
//!
//! They differ in the key: percent-encoded in kvctl's own, base64 from etcd, plain from Consul. Documents are
//! streamed, with one entry in memory at a time. Fields are checked here rather than by a derived parser, so that an
//! error says what to write.

use std::fmt;
use std::io::{BufRead, Read};

use kvnode_api::key_text;
use serde::Deserialize;
use serde::de::{DeserializeSeed, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::Value;

use super::collector::{EntryCollector, Fields, ImportEntry, InputPosition, decode_base64, decode_utf8, take_string};
use super::etcd::EtcdExport;
use super::{Error, ImportFormat, ValueEncoding};
use crate::backup::{self, BackupVerifier};
use crate::input::{BoundedLines, MAX_ENTRY_BYTES, ReadBudget};

const EXPECTED_OBJECT: &str = r#"expected an object such as {"key":"name","value_text":"hello"}"#;
const PLAIN_TEXT_HINT: &str = r#"for plain text, name the field "value_text" or add --values text"#;
const LOOKS_LIKE_TEXT: &str = "\"value\" is valid base64, but looks like plain text; name the field \"value_text\", or \
    add --values text or --values base64";
const MERGED_NAMESPACES: &str = "the keys of several namespaces or partitions would be merged, and replace each other; \
    import each one by itself, with --add-prefix";
/// Fields that must not be repeated. Others may be, such as `"//"` for comments.
const STORED_FIELDS: [&str; 6] = ["key", "value", "value_text", "content_type", "content_encoding", "expires_at"];
/// Fields that `kvctl kv list` and `kvctl kv get` print as JSON. `text` is the key.
const LISTING_FIELDS: [&str; 5] = ["text", "etag", "size", "version", "epoch"];
/// Longest value that is suspected to be plain text. Longer ones are rarely valid base64 by accident.
const MAX_SUSPECT_TEXT_BYTES: usize = 64;

/// Reads one object per line. From the header of a backup on, the checksums are verified.
pub(super) fn read_lines(source: impl BufRead, collector: &mut EntryCollector<'_>) -> Result<(), Error> {
    let mut lines = BoundedLines::new(source);
    let mut current_backup = None::<BackupVerifier>;
    let mut header = InputPosition::Line(1);
    let mut intact_lines = 0;
    while let Some((number, raw)) = lines.next()? {
        let place = InputPosition::Line(number);
        if let Err(reason) = text_file::refuse_inner_mark(raw) {
            collector.record(place, Err(reason.to_owned()));
            continue;
        }
        let line = text_file::line_content(raw);
        if line.starts_with(backup::HEADER_PREFIX) {
            if let Some(previous_backup) = &current_backup {
                finish_backup(header, previous_backup, collector);
            }
            current_backup = Some(BackupVerifier::default());
            header = place;
        }
        if line.trim_ascii().is_empty() {
            continue;
        }

        let unfinished_backup = current_backup.as_mut().filter(|verifier| verifier.end.is_none());
        let Some(verifier) = unfinished_backup else {
            if is_cut_off(raw) {
                collector.refuse_partial(&format!("{place} is cut off, as after an export that failed"));
            } else {
                read_unverified_line(place, line, collector);
            }
            continue;
        };

        // The last line may lack its ending here: parts of backups are cut out with all kinds of tools.
        let checked = verifier.check_line(&[line, b"\n"].concat());
        match checked.map_err(|reason| Error::Damaged { line: number, reason, intact_lines })? {
            Some(entry) => collector.record(place, decode_backup_line(entry)),
            // A line without an entry is a header or a checksum. A checksum proves the lines up to here intact.
            None if verifier.verified.keys > 0 => intact_lines = number,
            None => {}
        }
    }

    if let Some(last_backup) = &current_backup {
        finish_backup(header, last_backup, collector);
    }
    Ok(())
}

/// Whether the file ends in the middle of this line's JSON.
fn is_cut_off(line: &[u8]) -> bool {
    !line.ends_with(b"\n") && serde_json::from_slice::<IgnoredAny>(line).is_err_and(|error| error.is_eof())
}

/// Reads a line that is not part of a backup.
fn read_unverified_line(place: InputPosition, line: &[u8], collector: &mut EntryCollector<'_>) {
    if backup::is_metadata_line(line) {
        collector.refuse_partial("it has a part of a backup without its first line");
        return;
    }
    let value = decode_utf8(line).and_then(|text| serde_json::from_str(text).map_err(|error| syntax_error(&error)));
    let entry = value.and_then(|value| parse_native_entry(place, value, collector));
    collector.record(place, entry);
}

fn decode_backup_line(line: kvclient::line::Line) -> Result<ImportEntry, String> {
    Ok(ImportEntry {
        key: backup::decode_key(&line.key),
        value: decode_base64("value", &line.value)?,
        content_type: line.content_type,
        content_encoding: line.content_encoding,
        expires_at: line.expires_at,
    })
}

/// Reports the unknown fields of a backup that has been read, and a missing trailer.
fn finish_backup(header: InputPosition, verifier: &BackupVerifier, collector: &mut EntryCollector<'_>) {
    verifier.skipped.iter().for_each(|name| collector.unknown_field(header, name));
    if verifier.end.is_none() {
        let keys = verifier.position.keys;
        let unverified = verifier.position.keys - verifier.verified.keys;
        collector.refuse_partial(&format!(
            "the backup is truncated after {keys} keys; no checksum covers the last {unverified} of them"
        ));
    }
}

fn syntax_error(error: &serde_json::Error) -> String {
    format!("this is not valid JSON: {}", error.to_string().replace(" line 1", ""))
}

/// The JSON value in the place of an entry.
#[derive(Deserialize)]
#[serde(untagged)]
enum RawEntry {
    Object(JsonObject),
    Other(IgnoredAny),
}

/// Unlike [`Value`], this notices a repeated field, as when the `},{` between two entries is missing.
#[derive(Default)]
struct JsonObject {
    fields: Fields,
    repeated: Option<String>,
}

impl JsonObject {
    /// Adds a field. If it overwrites another value of a field that the import stores, its name is noted in `repeated`,
    /// which makes the entry invalid.
    fn insert(&mut self, name: String, value: Value) {
        let is_stored = STORED_FIELDS.iter().any(|stored| name.eq_ignore_ascii_case(stored));
        let overwrites_data = is_stored && self.fields.get(&name).is_some_and(|earlier| *earlier != value);
        if overwrites_data {
            self.repeated.get_or_insert_with(|| name.clone());
        }
        self.fields.insert(name, value);
    }
}

impl<'de> Deserialize<'de> for JsonObject {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self::default())
    }
}

impl<'de> Visitor<'de> for JsonObject {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some((name, value)) = map.next_entry()? {
            self.insert(name, value);
        }
        Ok(self)
    }
}

fn into_fields(value: RawEntry) -> Result<Fields, String> {
    match value {
        RawEntry::Object(JsonObject { fields, repeated: None }) => Ok(fields),
        RawEntry::Object(JsonObject { repeated: Some(name), .. }) => {
            Err(format!("the field {name:?} appears twice; give each key its own object"))
        }
        RawEntry::Other(IgnoredAny) => Err(EXPECTED_OBJECT.to_owned()),
    }
}

/// Parses an entry in kvctl's own JSON format.
fn parse_native_entry(
    place: InputPosition,
    value: RawEntry,
    collector: &mut EntryCollector<'_>,
) -> Result<ImportEntry, String> {
    let mut fields = into_fields(value)?;
    let key =
        take_string(&mut fields, "key")?.ok_or_else(|| format!("the field \"key\" is missing; {EXPECTED_OBJECT}"))?;
    let key = key_text::decode(key.as_bytes()).map_err(|error| format!("the key: {error}; write % as %25"))?.into();

    let value = take_native_value(&mut fields, collector.options.values)?;

    let mut optional = |name| take_string(&mut fields, name);
    let content_type = optional("content_type")?;
    let content_encoding = optional("content_encoding")?;
    let entry = ImportEntry { key, value, content_type, content_encoding, expires_at: optional("expires_at")? };
    for (name, value) in &fields {
        if !value.is_null() && !LISTING_FIELDS.contains(&name.as_str()) {
            collector.unknown_field(place, name);
        }
    }
    Ok(entry)
}

/// Removes and decodes `value_text` or `value`. The latter is base64, unless the user has declared values to be text.
fn take_native_value(fields: &mut Fields, encoding: Option<ValueEncoding>) -> Result<Vec<u8>, String> {
    let with_hint = |reason: String| if encoding.is_none() { format!("{reason}; {PLAIN_TEXT_HINT}") } else { reason };
    let value = match (take_string(fields, "value").map_err(with_hint)?, take_string(fields, "value_text")?) {
        (Some(_), Some(_)) => return Err(r#"it has both "value" and "value_text"; remove one"#.to_owned()),
        (None, None) => return Err(r#"it needs the field "value" (base64) or "value_text" (plain text)"#.to_owned()),
        (None, Some(text)) => text.into(),
        (Some(text), None) if encoding == Some(ValueEncoding::Text) => text.into(),
        (Some(text), None) => {
            let bytes = decode_base64("value", &text).map_err(with_hint)?;
            // An export marks such a value with its size, and a listing with its ETag.
            let is_marked = fields.get("size").is_some_and(|size| *size == bytes.len()) || fields.contains_key("etag");
            if encoding.is_none() && !is_marked && looks_like_text(&text, &bytes) {
                return Err(LOOKS_LIKE_TEXT.to_owned());
            }
            bytes
        }
    };
    Ok(value)
}

/// Whether an import would take this base64 for plain text, unless its line states the value's size.
pub fn is_ambiguous_base64(value: &str) -> bool {
    value.len() <= MAX_SUSPECT_TEXT_BYTES
        && decode_base64("value", value).is_ok_and(|bytes| looks_like_text(value, &bytes))
}

/// Whether valid base64 is more likely a number, a word or a path than an encoded value.
fn looks_like_text(written: &str, decoded: &[u8]) -> bool {
    const MIN_CHARS_PER_CAPITAL: usize = 6;

    let has_base64_padding = written.ends_with('=');
    if written.is_empty() || written.len() > MAX_SUSPECT_TEXT_BYTES || has_base64_padding {
        return false;
    }
    let is_readable = |text: &str| text.chars().all(|letter| letter.is_ascii_graphic() || letter.is_ascii_whitespace());

    // Base64 has about as many capitals as small letters. Text has few capitals after its first letter, or only
    // capitals.
    let capitals = written.bytes().skip(1).filter(u8::is_ascii_uppercase).count();
    let has_few_capitals = capitals * MIN_CHARS_PER_CAPITAL <= written.len();
    let is_cased_like_text = has_few_capitals || !written.bytes().any(|byte| byte.is_ascii_lowercase());
    let decodes_to_text = || std::str::from_utf8(decoded).is_ok_and(is_readable);
    is_cased_like_text && !decodes_to_text()
}

/// The partition and the namespace of a key in Consul Enterprise.
type ConsulScope = [String; 2];

/// Parses an entry of `consul kv export`, or of Consul's HTTP API, which capitalises the fields.
fn parse_consul_entry(entry: RawEntry) -> Result<(ImportEntry, ConsulScope), String> {
    let mut fields: Fields =
        into_fields(entry)?.into_iter().map(|(name, value)| (name.to_lowercase(), value)).collect();
    let key = take_string(&mut fields, "key")?.ok_or("the field \"key\" is missing")?;
    // The field must be present, but Consul writes an empty value as null.
    if !fields.contains_key("value") {
        return Err("the field \"value\" is missing".to_owned());
    }
    let value = decode_base64("value", &take_string(&mut fields, "value")?.unwrap_or_default())?;
    let flags = fields.get("flags").filter(|flags| !flags.is_null()).map_or(Some(0), Value::as_u64);
    let flags = flags.ok_or("\"flags\" must be a whole number, and not negative")?;
    let content_type = (flags != 0).then(|| consul_proxy::saved::with_flags(flags));

    let scope = [take_string(&mut fields, "partition")?, take_string(&mut fields, "namespace")?];
    let scope = scope.map(|name| name.filter(|name| name != "default").unwrap_or_default());
    Ok((ImportEntry { key: key.into(), value, content_type, ..ImportEntry::default() }, scope))
}

/// Reads a sequence of JSON documents: arrays of entries, responses of etcd, or single entries.
pub(super) fn read_documents(source: impl Read, collector: &mut EntryCollector<'_>) -> Result<(), Error> {
    let allowance = ReadBudget::new(MAX_ENTRY_BYTES);
    let mut json = serde_json::Deserializer::from_reader(allowance.guard(source, "an entry is longer than 8 MiB"));
    let mut visitor = DocumentVisitor {
        collector,
        allowance,
        entries: 0,
        in_etcd_kvs: false,
        etcd: EtcdExport::default(),
        consul_scope: None,
    };
    loop {
        // If another document follows, `end` fails without consuming any of it.
        let parsed = match json.end() {
            Ok(()) => break,
            Err(error) if error.is_io() => Err(error),
            Err(_) => (&mut visitor).deserialize(&mut json),
        };
        parsed.map_err(|error| match error.classify() {
            serde_json::error::Category::Io => Error::from(std::io::Error::from(error)),
            // The library's message would quote the value.
            serde_json::error::Category::Data => Error::Malformed(format!("line {}: {EXPECTED_OBJECT}", error.line())),
            _ => Error::Malformed(format!("it is not valid JSON: {error}")),
        })?;
    }
    visitor.etcd.finish(visitor.collector);
    Ok(())
}

struct DocumentVisitor<'a, 'b> {
    collector: &'a mut EntryCollector<'b>,
    allowance: ReadBudget,
    entries: u64,
    in_etcd_kvs: bool,
    etcd: EtcdExport,
    /// The scope of the first entry from Consul.
    consul_scope: Option<ConsulScope>,
}

impl DocumentVisitor<'_, '_> {
    /// Passes an entry that has just been read to the collector, and renews the size limit for the next one.
    fn collect_entry(&mut self, value: RawEntry) {
        self.allowance.renew(MAX_ENTRY_BYTES);
        self.entries += 1;
        let place = InputPosition::Entry(self.entries);
        if let Some(entry) = self.parse_entry(place, value).transpose() {
            self.collector.record(place, entry);
        }
    }

    /// Parses an entry in the format that the user named, or that its position or fields reveal.
    fn parse_entry(&mut self, place: InputPosition, value: RawEntry) -> Result<Option<ImportEntry>, String> {
        let field = |name| if let RawEntry::Object(object) = &value { object.fields.get(name) } else { None };
        let format = self.collector.options.format;
        if format == Some(ImportFormat::Etcd) || self.in_etcd_kvs {
            return self.etcd.parse_entry(into_fields(value)?, self.collector);
        }

        let has_consul_flags = field("flags").or(field("Flags")).is_some();
        let is_consul = format.map_or(has_consul_flags, |format| format == ImportFormat::Consul);
        if !is_consul {
            return parse_native_entry(place, value, self.collector).map(Some);
        }

        let (entry, scope) = parse_consul_entry(value)?;
        if *self.consul_scope.get_or_insert_with(|| scope.clone()) != scope {
            self.collector.refuse_ambiguous(place, MERGED_NAMESPACES);
        }
        Ok(Some(entry))
    }
}

impl<'de> DeserializeSeed<'de> for &mut DocumentVisitor<'_, '_> {
    type Value = ();

    fn deserialize<D: serde::Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for &mut DocumentVisitor<'_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array or an object")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        while let Some(value) = entries.next_element()? {
            self.collect_entry(value);
        }
        Ok(())
    }

    /// Reads an object, which is either one entry or a response of etcd with its entries under `kvs`.
    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let mut object = JsonObject::default();
        let mut is_etcd = false;
        while let Some(name) = map.next_key::<String>()? {
            is_etcd |= name == "kvs" || name == "header";
            if name == "kvs" && !self.in_etcd_kvs {
                // This visitor reads the array itself, so that only one entry is in memory at a time.
                self.in_etcd_kvs = true;
                map.next_value_seed(&mut *self)?;
                self.in_etcd_kvs = false;
            } else {
                object.insert(name, map.next_value()?);
            }
        }

        // An object with a `key` is an entry, even if it has fields that are named like those of etcd's response.
        if is_etcd && !object.fields.contains_key("key") {
            self.etcd.end_response(&object.fields);
        } else {
            self.collect_entry(RawEntry::Object(object));
        }
        Ok(())
    }
}
