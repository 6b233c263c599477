//! The quoting rules of each format.
//!
//! The expected values were compared with Python's `csv` (strict) and `json`, python-dotenv, npm's dotenv, `sh` and
//! Docker Compose.

use super::{ConvertOptions, check, check_ambiguous, convert_to_lines};

#[test]
fn csv_refuses_malformed_quoting() {
    for (row, reason) in [
        (r#""a","{\"port\":8080}""#, r#"a quote is escaped as \""#),
        (r#"a,"5\"""#, r#"a quote is escaped as \""#),
        (r#"a,"{"port":8080}""#, "there is text or a space after the closing quote"),
        (r#"a,"x" y"#, "there is text"),
        (r#"a,"x" "#, "there is text"),
        (r#""a"b,x"#, "there is text"),
        ("a,\"open\nb,\"x\"", "there is text"),
        ("a,x\ry", "there is a carriage return"),
        (&",".repeat(20_000), "it has too many columns"),
    ] {
        check(&format!("key,value\n{row}\n"), &[&format!("error: line 2: {reason}...")]);
    }
    check("key,value\na,\"x\"y\nb,\"1<LF>2\"\nc,\"\"z", &[r"b=1\n2", "error: line 2...", "error: line 5..."]);
    check("a,\"x\nkey,value\n\"\n", &["error: line 1: the header row is inside a quoted value..."]);
}

#[test]
fn csv_accepts_unambiguous_quotes() {
    check("key,value\na,5\" disk\nb,{\"c\":1}\nc,\"C:\\dir\\\"", &[r#"a=5\" disk"#, r#"b={\"c\":1}"#, r"c=C:\\dir\\"]);
    check("key,value\na,\"\"\"\\\"\"\"\"\"", &[r#"a=\"\\\"\""#]);
    check("key, value\n\"a\" , \" x, y \" \n", &["a= x, y "]);
    check("\"Shop\" settings\nkey,value\n\"a\",1", &["a=1"]);
}

#[test]
fn byte_order_mark_of_a_joined_file_is_refused() {
    for (first, second) in [("key,value\na,1", "b,2"), ("\na=1", "b=2"), ("\n{\"key\":\"a\",\"value\":\"MQ==\"}", "{}")]
    {
        check(&format!("{first}\n\u{feff}{second}\n"), &["a=1", "error: line 3: it starts with a byte order mark..."]);
    }
}

#[test]
fn csv_of_other_dialects_is_ambiguous() {
    for value in [r"\N", r#""C:\\dir""#, r#"say \"hi\""#, r#""x\""#] {
        check_ambiguous("", &format!("key,value\na,{value}"), &["a=..."], "line 2: backslashes would be stored");
    }
    check_ambiguous("", "key\tvalue\na\tx\\ny", &[r"a=x\\ny"], "line 2: backslashes would be stored");
    check_ambiguous("", "key,value\na, \"x\"", &[r#"a= \"x\""#], "line 2: the quotes would be stored");
    check_ambiguous("", "key,value\n'a','x'", &["..."], "line 2: the quotes would be stored");
}

#[test]
fn csv_round_trips_every_short_value() {
    let letters = ["", "x", " ", ",", "\"", "\\", "\r", "\n", "\u{feff}"];
    let extend =
        |values: Vec<String>, _| values.iter().flat_map(|value| letters.map(|one| format!("{value}{one}"))).collect();
    let values: Vec<String> = (0..4).fold(vec![String::new()], extend);
    for style in [csv::QuoteStyle::Necessary, csv::QuoteStyle::Always] {
        let mut writer =
            csv::WriterBuilder::new().quote_style(style).terminator(csv::Terminator::CRLF).from_writer(Vec::new());
        writer.write_record(["key", "value"]).unwrap();
        values.iter().for_each(|value| writer.write_record(["k", value]).unwrap());
        let mut found = convert_to_lines(&writer.into_inner().unwrap(), &ConvertOptions::default());
        found.retain(|line| !line.starts_with("refused"));
        assert_eq!(found.len(), values.len());
        for (found, value) in found.iter().zip(&values) {
            assert_eq!(*found, format!("k={}", value.as_bytes().escape_ascii()));
        }
    }
}

#[test]
fn dotenv_refuses_malformed_quoting() {
    for value in [r##""{"#a":1}""##, r#""{"a":1}""#, r"'a\' #b'", r"'a\'b'", r"'a'\''b'", "'a''b'"] {
        check(&format!("A={value}\n"), &["error: line 1: there is text after the closing quote..."]);
    }
    for line in ["A=a\rB=b", "# comment\rB=b", "A='a' # comment\rB=b"] {
        check(&format!("Z=\n{line}\n"), &["Z=", "error: line 2: there is a carriage return..."]);
    }
}

#[test]
fn dotenv_is_ambiguous_where_readers_disagree() {
    for (written, stored, reason) in [
        ("$HOME/x", "$HOME/x", "${...}"),
        ("\"$A $$\"", "$A $$", "${...}"),
        ("db://${HOST}/a", "db://${HOST}/a", "${...}"),
        ("$(date)", "$(date)", "${...}"),
        ("`a b`", "`a b`", "backticks"),
        (r"$'a\n'", r"$'a\n'", "backticks"),
        (r"a\ b", r"a\ b", "a backslash"),
        (r"a\", r"a\", "a backslash"),
        (r"'a\'", r"a\", "a backslash"),
        (r"'a\\b'", r"a\\b", "a backslash"),
        (r#""a\'b\f""#, r"a\'b\f", "a backslash"),
        ("\"a\\\nb\"", "a\\\nb", "a backslash"),
        (r#""C:\temp""#, "C:\temp", r"\n, \r or \t"),
        (r#""\Users\new""#, "\\Users\new", r"\n, \r or \t"),
        (r#"{"a":"b #c"}"#, r#"{"a":"b"#, "the text from #"),
        ("'a'#b", "a", "the text from #"),
    ] {
        let entry = format!("A={}", stored.as_bytes().escape_ascii());
        check_ambiguous("", &format!("A={written}\n"), &[&entry], &format!("line 1: {reason}"));
    }
}

#[test]
fn dotenv_accepts_unambiguous_quotes() {
    for (written, stored) in [
        ("it's # isn't", "it's"),
        ("'a' # it's", "a"),
        (r#"{"a":1} # "b""#, r#"{"a":1}"#),
        (r"C:\temp\new", r"C:\temp\new"),
        (r#""C:\\temp \$HOME 5$""#, r"C:\temp $HOME 5$"),
        ("a\u{a0}", "a"),
    ] {
        check(&format!("A={written}\n"), &[&format!("A={}", stored.as_bytes().escape_ascii())]);
    }
}

#[test]
fn json_refuses_repeated_fields() {
    let entry = r#"{"key":"a","value_text":"1","key":"b","value_text":"2"}"#;
    check(entry, &["error: line 1: the field \"key\" appears twice..."]);
    for document in [format!("[{entry}]"), entry.replace('{', "{\n"), format!(r#"{{"kvs":[{entry}]}}"#)] {
        check(&document, &["error: entry 1: the field \"key\" appears twice..."]);
    }
}

#[test]
fn json_refuses_malformed_strings() {
    for value in [r#""\ud800""#, r#""C:\dir""#, "'a'", r#""a""b""#, "\"a\tb\""] {
        check(&format!(r#"{{"key":"a","value_text":{value}}}"#), &["error: line 1: this is not valid JSON..."]);
    }
    check(r#"{"key":"a","value_text":"\ud83d\ude00\u0000\/"}"#, &[r"a=\xf0\x9f\x98\x80\x00/"]);
}
