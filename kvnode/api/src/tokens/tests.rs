//! Tests of token files: the access that each line grants, compatibility with earlier releases, and parse errors.

use std::num::NonZeroU32;

use super::*;

fn with_marks(lines: &str) -> String {
    format!("{MARKED_HEADER}{lines}")
}

fn entry(role: Role, name: &str, seed: u8) -> (Token, Entry) {
    let token = Token::from_random(role, [seed; 32]);
    let entry = Entry { role, name: name.to_owned(), hash: token.hash() };
    (token, entry)
}

#[test]
fn token_gets_its_role_and_unknown_tokens_get_none() {
    let (admin, admin_line) = entry(Role::Admin, "ops", 1);
    let (reader, reader_line) = entry(Role::Read, "dash.board_1", 2);
    let tokens =
        Tokens::parse(&format!("# who\n\n{}\n  {}\r\n", admin_line.line(), reader_line.line())).expect("valid file");
    let role_of = |presented: &[u8]| tokens.entry_of(presented).map(|entry| entry.role);
    assert_eq!(role_of(admin.secret_text().as_bytes()), Some(Role::Admin));
    assert_eq!(role_of(reader.secret_text().as_bytes()), Some(Role::Read));
    assert_eq!(role_of(b"kv_admin_x"), None);
    assert_eq!(role_of(b""), None);
    assert_eq!(admin.secret_text().len(), "kv_admin_".len() + 43);
}

#[test]
fn marked_lines_are_tokens_only_under_the_header_of_earlier_releases() {
    let limited = entry(Role::Read, "app@a%20b/", 2).1.with_terms(Terms::new(None, NonZeroU32::new(5)));
    let entries = [entry(Role::Write, "shop@a%20b/", 1).1, limited, entry(Role::Metrics, "prometheus", 3).1];
    let [prefix, terms, extra] = entries.each_ref().map(Entry::line);
    let lines = format!("# an old comment\n# write once {}\n# {prefix}\n#: {terms}\n#+ {extra}\n", "0".repeat(64));
    for text in [with_marks(&lines), with_marks(&lines).replace('\n', "\r\n")] {
        assert_eq!(Tokens::parse(&text).expect("valid").entries(), entries);
    }
    assert_eq!(entries[0].prefix().as_deref(), Some(&b"a b/"[..]));
    assert_eq!(Tokens::parse(&lines), Ok(Tokens::default()));

    let rewritten = Tokens::parse(&with_marks(&lines)).expect("valid").to_text();
    assert_eq!(rewritten, format!("{HEADER}{prefix}\n{terms}\n{extra}\n"));
    let commented: String = rewritten.lines().map(|line| format!("# {line}\n")).collect();
    assert_eq!(Tokens::parse(&format!("{HEADER}{commented}")), Ok(Tokens::default()));
}

#[test]
fn a_bad_file_names_its_line() {
    fn check(text: &str, expected: &str) {
        assert_eq!(Tokens::parse(text).map_err(|error| error.to_string()), Err(expected.to_owned()), "{text}");
    }
    let hash = "0".repeat(64);
    check("admin ops", "line 1: expected three words, role name sha256-hex, found 2");
    check(&format!("\n# x\nroot ops {hash}"), "line 3: the role must be metrics, read, write or admin");
    check(&format!("read o*s {hash}"), "line 1: the name must have 1 to 63 of a-z, A-Z, 0-9, '.', '_', '-'");
    check(
        "read ops kv_read_abc",
        "line 1: the hash must be 64 hexadecimal digits (the SHA-256 of the token, never the token itself)",
    );
    check(
        &format!("read ops +{}", "0".repeat(63)),
        "line 1: the hash must be 64 hexadecimal digits (the SHA-256 of the token, never the token itself)",
    );
    check(&format!("read a {hash}\n\nadmin a {hash}"), "line 3: the name a is used on line 1 too");
    let term = "line 1: the hash may be followed by expires=2030-01-31T12:00:00Z, rate=100 (1 to 1000000) and pacing=off, each once";
    for wrong in ["rate=0", "rate=1 rate=1", "rate=1000001", "expires=90d", "burst=1", "kv_read_secret"] {
        check(&format!("read a {hash} {wrong}"), term);
    }
    let prefix = "the key prefix after '@' must have 1 to 1024 bytes, percent-encoded as in a path";
    check(&format!("read a@ {hash}"), &format!("line 1: {prefix}"));
    check(&format!("read a@b%2 {hash}"), &format!("line 1: {prefix}"));
    check(&format!("read a*@b {hash}"), "line 1: the name must have 1 to 63 of a-z, A-Z, 0-9, '.', '_', '-'");
    check(&format!("admin a@b {hash}"), "line 1: only the roles read and write can be limited to a prefix");
    let damaged = "line 1: kvctl's copy of the cluster's tokens is damaged here; restore the file, or delete this line";
    check("#cluster-token {\"version\":1", damaged);
    check("#cluster-revoked 0123456789abcdef,0123", damaged);
    let many: String = (0..=MAX_LINES).map(|number| format!("read n{number} {hash}\n")).collect();
    check(&many, "line 1026: more than 1024 tokens");
}

#[test]
fn each_of_a_thousand_tokens_is_found() {
    let name = |at: usize| if at % 10 == 9 { format!("app{at}@shop/") } else { format!("app{at}") };
    let made: Vec<_> = (0..1000)
        .map(|at: usize| {
            let token = Token::from_random(Role::Read, TokenHash::of(&at.to_be_bytes()).0);
            let entry = Entry { role: Role::Read, name: name(at), hash: token.hash() };
            (token, entry)
        })
        .collect();
    let entries: Vec<Entry> = made.iter().map(|(_, entry)| entry.clone()).collect();
    let text = Tokens::new(entries.clone(), TokenRegistry::default()).to_text();
    let tokens = Tokens::parse(&text).expect("a valid file");
    assert_eq!(tokens.entries(), entries);
    let accepted = AcceptedTokens::from(tokens);
    for (position, (token, _)) in made.iter().enumerate() {
        assert_eq!(accepted.position_of(token.secret_text().as_bytes()), Some(position));
    }
    assert_eq!(accepted.position_of(b"kv_read_other"), None);
}

#[test]
fn secrets_do_not_show_in_debug_output() {
    let (token, line) = entry(Role::Write, "app", 3);
    insta::assert_snapshot!(format!("{token:?} {line:?}"), @r#"Token(…) Entry { role: Write, name: "app", hash: TokenHash(…) }"#);
}

/// 2031-01-01T00:00:00Z.
const SHOP_EXPIRY: u64 = 1_924_992_000;

fn shop_terms() -> Terms {
    Terms::new(Some(SHOP_EXPIRY), NonZeroU32::new(50))
}

/// An entry with a key prefix and terms, and the unmarked line that an operator might write for it.
fn shop_entry() -> (Entry, String) {
    let (token, shop) = entry(Role::Write, "shop@shop/", 1);
    let line = format!("write shop@shop/ {} rate=50 expires=2031-01-01T01:00:00+01:00\n", token.hash());
    (shop.with_terms(shop_terms()), line)
}

#[test]
fn prefix_and_terms_parse_on_an_unmarked_line() {
    let (shop, line) = shop_entry();
    let tokens = Tokens::parse(&line).expect("valid");
    assert_eq!(tokens.entries(), [shop]);
}

#[test]
fn entry_name_splits_into_owner_prefix_and_terms() {
    let (shop, _) = shop_entry();
    assert_eq!(shop.owner(), "shop");
    assert_eq!(shop.prefix().as_deref(), Some(&b"shop/"[..]));
    assert_eq!(shop.terms(), shop_terms());
}

#[test]
fn terms_are_written_in_a_fixed_order_and_in_utc() {
    let (shop, _) = shop_entry();
    assert_eq!(shop.line(), format!("write shop@shop/ {} expires=2031-01-01T00:00:00Z rate=50", shop.hash));
}

#[test]
fn token_expires_exactly_at_its_expiry_time() {
    assert!(!shop_terms().is_expired(SHOP_EXPIRY - 1));
    assert!(shop_terms().is_expired(SHOP_EXPIRY));
}
