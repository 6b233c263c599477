//! Every format as its tools write it, and the mistakes that people make in it.

mod quoting;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kvclient::line::Line;

use super::*;
use crate::backup::tests::backup;

/// The entries as `key=value`, then the errors and refusals.
fn convert_to_lines(bytes: &[u8], options: &ConvertOptions<'_>) -> Vec<String> {
    let mut out = Vec::new();
    let report = match convert(Box::new(bytes), options, &mut out) {
        Ok(report) => report,
        Err(error) => return vec![format!("failed: {error}")],
    };
    let entries = out.split_inclusive(|byte| *byte == b'\n').map(|line| {
        let (line, _) = Line::read(line).unwrap();
        format!("{}={}", line.key, STANDARD.decode(line.value).unwrap().escape_ascii())
    });
    let errors = report.errors.iter().map(|error| format!("error: {error}"));
    let refusals = report.refusals.iter().map(|reason| format!("refused: {reason}"));
    entries.chain(errors).chain(refusals).collect()
}

/// Checks a text in UTF-8 and as Windows saves it. An expected line may end in `...`.
#[track_caller]
fn check_with(options: &ConvertOptions<'_>, text: &str, expected: &[&str]) {
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n").replace("<LF>", "\n"));
    let windows: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [text.replace("<LF>", "\n").as_bytes(), &windows] {
        let found = convert_to_lines(bytes, options);
        let fits = |(found, expected): (&String, &&str)| {
            expected.strip_suffix("...").map_or(found == expected, |start| found.starts_with(start))
        };
        assert!(found.len() == expected.len() && found.iter().zip(expected).all(fits), "{found:#?}");
    }
}

#[track_caller]
fn check(text: &str, expected: &[&str]) {
    check_with(&ConvertOptions::default(), text, expected);
}

#[track_caller]
fn check_intent(intent: ImportIntent, text: &str, expected: &[&str]) {
    check_with(&ConvertOptions { intent, ..ConvertOptions::default() }, text, expected);
}

const PARTIAL: ImportIntent =
    ImportIntent { leased_keys: None, allows_partial: true, allows_empty: false, allows_ambiguous: false };

/// Checks that a file is refused for one `reason`, and gives `entries` once its reading is accepted.
#[track_caller]
fn check_ambiguous(file_name: &str, text: &str, entries: &[&str], reason: &str) {
    let options = ConvertOptions { file_name, ..ConvertOptions::default() };
    let refusals =
        [&format!("refused: {reason}..."), "refused: correct the file, or accept this reading with --allow-ambiguous"];
    check_with(&options, text, &[entries, &refusals].concat());

    let intent = ImportIntent { allows_ambiguous: true, ..ImportIntent::default() };
    check_with(&ConvertOptions { intent, ..options }, text, entries);
}

#[test]
fn lines_arrays_and_indented_objects_hold_the_same_entries() {
    let (first, second) = (r#"{"key":"a%2Fb","value":"aGk="}"#, r#"{"key":"c d","value_text":"8080"}"#);
    let indented = format!("{first}\n{second}").replace('{', "{\n  ");
    for text in [format!("{first}\n\n{second}"), format!("[{first},\n{second}]\n"), indented] {
        check(&text, &["a/b=hi", "c%20d=8080"]);
    }
    check("\n", &["refused: it is empty..."]);
    check_intent(ImportIntent { allows_empty: true, ..ImportIntent::default() }, "", &[]);
    check("[]", &[]);
}

#[test]
fn the_output_of_etcdctl_is_read() {
    let expected = [
        r"app/100%25%20sure=gr\xc3\xbc\xc3\x9f",
        r"app/binary=\x00\xff\n",
        "app/empty=",
        "app/leased=x",
        "app/port=8080",
        "refused: it has keys with a lease...",
    ];
    let text = include_str!("fixtures/etcdctl-3.4.json");
    check(text, &expected);
    check(&format!("{:#}", serde_json::from_str::<serde_json::Value>(text).unwrap()), &expected);
    let with_leases = |choice| ImportIntent { leased_keys: Some(choice), ..ImportIntent::default() };
    check_intent(with_leases(LeasedKeys::Keep), text, &expected[..5]);
    check_intent(with_leases(LeasedKeys::Skip), text, &[&expected[..3], &expected[4..5]].concat());
    check(r#"{"header":{"revision":1}}"#, &[]);
}

#[test]
fn export_of_etcd_must_have_all_keys_and_their_values() {
    let page = |key: &str, count: u64| {
        format!(r#"{{"header":{{}},"kvs":[{{"key":"{key}","value":"8080"}}],"more":{},"count":{count}}}"#, count > 1)
    };
    let (a, b, partial) = ("a=...", "b=...", "refused: etcd has more keys...");
    check(&[page("YQ==", 2), page("Yg==", 1)].concat(), &[a, b]);
    check(&[page("YQ==", 1), page("Yg==", 1)].concat(), &[a, b]);
    check(&[page("YQ==", 3), page("Yg==", 1)].concat(), &[a, b, partial]);
    check(&page("YQ==", 2), &[a, partial]);
    check(r#"{"header":{},"count":5}"#, &[partial]);
    check_intent(PARTIAL, &page("YQ==", 2), &[a]);

    let keys_only = r#"{"header":{},"kvs":[{"key":"YQ=="}],"count":1}"#;
    check_intent(PARTIAL, keys_only, &["a=", "refused: every value is empty..."]);
    check_intent(ImportIntent { allows_empty: true, ..ImportIntent::default() }, keys_only, &["a="]);
}

#[test]
fn snapshots_of_other_stores_name_their_export() {
    let mut bbolt = vec![0; 4096];
    bbolt[16..20].copy_from_slice(b"\xed\xda\x0c\xed");
    let mut tar = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    tar.write_all(&[&b"meta.json"[..], &[0; 503]].concat()).unwrap();
    for (snapshot, export) in [(bbolt, "etcdctl get --prefix '' -w json"), (tar.finish().unwrap(), "consul kv export")]
    {
        let found = convert_to_lines(&snapshot, &ConvertOptions::default());
        assert!(found[0].starts_with("failed: it is a snapshot") && found[0].ends_with(export), "{found:?}");
    }
}

#[test]
fn misnamed_setting_is_refused() {
    check(r#"{"key":"a","value_text":"1","TTL":"5m"}"#, &["a=1", "refused: the field \"TTL\" would be ignored..."]);
    check("key,value,ContentType\na,1,a/b\n", &["a=1", "refused: the field \"contenttype\" would be ignored..."]);
}

#[test]
fn unknown_field_is_ambiguous_unless_it_is_empty_or_descriptive() {
    let formats = |name: &str, value: &str| {
        let json = if value.is_empty() { "null".to_owned() } else { format!("{value:?}") };
        [
            (format!("key,value,{name}\na,1,{value}\n"), "line 2"),
            (format!(r#"{{"key":"a","value_text":"1","{name}":{json}}}"#), "line 1"),
            (format!(r#"[{{"key":"a","value_text":"1","{name}":{json}}}]"#), "entry 1"),
        ]
    };
    for name in ["ttl_seconds", "expires_in", "environment", "deleted"] {
        for (text, place) in formats(name, "60") {
            check_ambiguous("", &text, &["a=1"], &format!("{place}: the unknown field {name:?} would be ignored"));
        }
        formats(name, "").iter().for_each(|(text, _)| check(text, &["a=1"]));
    }
    for name in ["Description", "_comment", "//", "#", "Updated At"] {
        formats(name, "x").iter().for_each(|(text, _)| check(text, &["a=1"]));
    }
}

#[test]
fn consul_keys_must_come_from_one_namespace() {
    let scopes = ["", r#","namespace":"default""#, r#","namespace":"test""#, r#","partition":"test""#];
    let scope_of = |index: usize| index.max(1);
    for (first, second) in (0..4).flat_map(|first| (0..4).map(move |second| (first, second))) {
        let entries =
            [first, second].map(|index| format!(r#"{{"key":"a","flags":0,"value":"MQ=="{}}}"#, scopes[index]));
        let text = format!("[{}]", entries.join(","));
        if scope_of(first) == scope_of(second) {
            check(&text, &["a=1"; 2]);
        } else {
            check_ambiguous("", &text, &["a=1"; 2], "entry 2: the keys of several namespaces");
        }
    }
}

#[test]
fn export_that_ends_within_a_line_is_partial() {
    let (first, second) = ("{\"key\":\"a\",\"value\":\"MQ==\"}\n", r#"{"key":"b","value":"Mg==","size":1}"#);
    for length in 1..second.len() {
        let text = format!("{first}{}", &second[..length]);
        check(&text, &["a=1", "refused: line 2 is cut off..."]);
        check_intent(PARTIAL, &text, &["a=1"]);
    }
    check(&format!("{first}{second}"), &["a=1", "b=2"]);
}

#[test]
fn consul_keys_are_not_percent_decoded() {
    let text = r#"[{"key":"a%20b","flags":0,"value":"NDI="},{"key":"dir/","flags":7,"value":""}]"#;
    check(text, &["a%2520b=42", "dir/="]);
    let mut out = Vec::new();
    convert(Box::new(text.as_bytes()), &ConvertOptions::default(), &mut out).unwrap();
    let types = out.split_inclusive(|byte| *byte == b'\n').map(|line| Line::read(line).unwrap().0.content_type);
    assert!(types.eq([None, Some(r#"application/octet-stream; consul-flags="7""#.to_owned())]));
    check(r#"[{"Key":"a","Flags":0,"Value":null,"LockIndex":0}]"#, &["a="]);
}

#[test]
fn plain_text_in_the_base64_field_is_refused() {
    let line = |value: &str| format!(r#"{{"key":"a","value":"{value}"}}"#);
    let error = "error: line 1: \"value\" is valid base64, but looks like plain text...";
    for text in ["8080", "true", "True", "INFO", "postgres", "/var/lib", "myServer"] {
        check(&line(text), &[error]);
    }
    let as_base64 = ConvertOptions { values: Some(ValueEncoding::Base64), ..ConvertOptions::default() };
    check_with(&as_base64, &line("8080"), &[r"a=\xf3O4"]);
    check(r#"{"key":"a","value":"8080","size":3}"#, &[r"a=\xf3O4"]);
    check(r#"{"key":"a","value":"8080","size":4}"#, &[error]);
    check(r#"[{"key":"a","flags":0,"value":"8080"}]"#, &[r"a=\xf3O4"]);
    for (encoded, value) in [("MTAw", "a=100"), ("b2xk", "a=old"), ("AP8=", "a=..."), ("q83vEjRWeJCr", "a=...")] {
        check(&line(encoded), &[value]);
    }
    check(
        &line("hello"),
        &["error: line 1: the value is not base64; for plain text, name the field \"value_text\"..."],
    );
    check_with(
        &ConvertOptions { values: Some(ValueEncoding::Text), ..ConvertOptions::default() },
        &line("8080"),
        &["a=8080"],
    );
}

#[test]
fn json_mistakes_name_the_place_and_the_fix() {
    check(
        "nonsense\n{\"key\":\"a\"}\n7\n{\"key\":\"5%\",\"value\":\"\"}\n{\"key\":\"a\",\"value\":1}",
        &[
            "error: line 1: this is not valid JSON...",
            "error: line 2: it needs the field \"value\" (base64) or \"value_text\" (plain text)",
            "error: line 3: expected an object such as...",
            "error: line 4: the key: '%' at position 1...",
            "error: line 5: \"value\" must be a string...",
        ],
    );
    check("{\n\"port\": 1}", &["error: entry 1: the field \"key\" is missing..."]);
    check(r#"[{"key":"a","value":""}"#, &["failed: it is not valid JSON: EOF..."]);
    check(r#"[] "secret""#, &["failed: line 1: expected an object such as..."]);
    check(&"[".repeat(100_000), &["failed: it is not valid JSON: recursion limit..."]);
    check("some prose", &["failed: its format is not recognised"]);
}

#[test]
fn a_backup_is_verified() {
    let whole = backup();
    check(&whole, &["a=100", "b=100", "c=100", "d=100"]);
    assert_eq!(convert_to_lines(whole.repeat(2).as_bytes(), &ConvertOptions::default()).len(), 8);
    let damaged = whole.replace(r#""c","value":"MTAw""#, r#""c","value":"OTAw""#);
    let error = convert(Box::new(damaged.as_bytes()), &ConvertOptions::default(), &mut Vec::new()).unwrap_err();
    assert!(matches!(error, Error::Damaged { line: 7, intact_lines: 4, .. }), "{error:?}");
    let lines: Vec<&str> = damaged.lines().collect();
    let cut = "refused: the backup is truncated after 3 keys; no checksum covers the last 1 of them...";
    check(&lines[..5].join("\n"), &["a=100", "b=100", "c=900", cut]);
    check(&lines[5..].join("\n"), &["d=100", "refused: it has a part of a backup without its first line..."]);
    check_intent(PARTIAL, &lines[..4].join("\n"), &["a=100", "b=100"]);
}

#[test]
fn dotenv_parses_common_syntax() {
    let text = "# settings\nexport A=1 # one\nB = two words \nC=\nD='a \\n ${X} #'\nE=\"a\\n\\\"b\\\" c:\\d\" # x\n\
        F=\"first\nsecond\"\nG=a#b=c\n";
    check(text, &["A=1", "B=two words", "C=", r"D=a \\n ${X} #", r#"E=a\n\"b\" c:\\d"#, r"F=first\nsecond", "G=a#b=c"]);
    check(
        "A=1\nwords\nB='x' y\nC=\"open\nD=2",
        &[
            "A=1",
            "error: line 2: expected NAME=value",
            "error: line 3: there is text after the closing quote...",
            "error: line 4: the quote \" is never closed",
        ],
    );
    check_with(
        &ConvertOptions { add_prefix: b"app/", ..ConvertOptions::default() },
        "A=1\rB=2\r",
        &["app/A=1", "app/B=2"],
    );
}

#[test]
fn csv_is_read_as_spreadsheets_save_it() {
    let expected = ["a=007", r#"b%20c=x,;\"y\"\nz"#, "d="];
    for separator in [",", ";", "\t"] {
        let text = "Key_Value\na_007\n\n_\nb c_\"x,;\"\"y\"\"<LF>z\"\nd_".replace('_', separator);
        check(&text, &expected);
        check(&format!("sep={separator}\n{text}"), &expected);
    }
    check("Settings,\n\nvalue,note,key,\n1,x,a,\n", &["a=1"]);
    check_ambiguous("", "color,red\nfont,serif\nkey,value\na,1\n", &["a=1"], "line 1 and 1 more: the row would not be");
    check("name, value\na, 1\n", &["a=1"]);
    check("key,value\na, 1 \nkey,value\n", &["a= 1 "]);
    let named = ConvertOptions { file_name: "x.CSV", ..ConvertOptions::default() };
    check_with(&named, "a;1,5\nb;2\n", &["a=1,5", "b=2"]);
    check_with(&named, "db/host,localhost\ncolor,red\n", &["db/host=localhost", "color=red"]);
    check_ambiguous(
        "x.csv",
        "\nsetting,content\na,b\n",
        &["setting=content", "a=b"],
        "line 2: the first row may be a header",
    );
    check_ambiguous(
        "x.csv",
        "Shop settings,\n,\na/b,1\n",
        &["Shop%20settings=", "a/b=1"],
        "line 1: the first row may be",
    );
    check_with(&named, "sep=;\na/b;1\nc;2,5\n", &["a/b=1", "c=2,5"]);
    check_with(&named, "a;1,5\n", &["failed: it has no header row with the columns key and value"]);
    check("a,1\n", &["failed: its format is not recognised"]);
}

#[test]
fn csv_mistakes_name_their_line() {
    check(
        "key,value\n\na,1,5\nb\n,x\nc,\"open\nd,2\n",
        &[
            "error: line 3: expected 2 columns, found 3; quote values that contain ','",
            "error: line 4: expected 2 columns, found 1...",
            "error: line 5: the key is empty",
            "error: line 6: a quote is never closed",
        ],
    );
    check("key,value,value\n", &["failed: line 1: the column value appears twice"]);
    let found = convert_to_lines(b"key,value\na,gr\xfcn\n", &ConvertOptions::default());
    assert_eq!(found, ["error: line 2: this is not UTF-8; save the file as UTF-8"]);
}
