//! Converts between the entries of `tokens:` in cluster.yaml and token definitions.
//!
//! An error never quotes a hash, because a secret may have been pasted in its place.

use std::collections::BTreeSet;

use infra::spec::{self, DeclaredToken, SpecError};
use kvnode_api::tokens::{
    Grant, LineError, PREVIOUS_SUFFIX, Terms, TokenChange, TokenDefinition, TokenFacts, TokenHash, TokenRegistry,
    check_grants, is_name, parse_date, parse_pacing, parse_rate,
};
use kvnode_runtime::clock;

/// The keys of an entry that are wrong, each with its problem.
type EntryProblems = Vec<(&'static str, String)>;

/// Returns the tokens of a cluster.yaml, or `None` if it lacks the key. `find_refusal` describes why valid tokens cannot
/// be used; it gets those of each entry, and then all.
pub(crate) fn parse(
    text: &str,
    find_refusal: impl Fn(&[TokenDefinition]) -> Option<String>,
) -> Result<Option<Vec<TokenDefinition>>, SpecError> {
    let (mut names, mut hashes) = (BTreeSet::new(), BTreeSet::new());
    let convert_entry = |declared: &DeclaredToken| {
        let tokens = convert(declared)?;
        let mut problems = EntryProblems::new();
        if !tokens.iter().all(|token| names.insert(token.name.clone())) {
            problems.push(("name", "an earlier token has this name; for a rotation, list two hashes".to_owned()));
        }
        if !tokens.iter().all(|token| hashes.insert(token.hash)) {
            problems.push(("hash", "this hash is listed twice; give each token a secret of its own".to_owned()));
        }
        if problems.is_empty() {
            problems.extend(find_refusal(&tokens).map(|refusal| ("name", refusal)));
        }
        if problems.is_empty() { Ok(tokens) } else { Err(problems) }
    };
    let entries = spec::parse_tokens(text, convert_entry, |entries| find_refusal(&entries.concat()))?;
    Ok(entries.map(|entries| entries.concat()))
}

/// Describes why a cluster that has no tokens yet would refuse these.
pub(crate) fn find_refusal_of_new_cluster(tokens: &[TokenDefinition]) -> Option<String> {
    let registry = &TokenRegistry::default();
    let facts = TokenFacts { accepted: &[], registry, caller: None, now_micros: clock::wall_micros() };
    let change = TokenChange::Apply { tokens: tokens.to_vec(), prune: false };
    change.decide(facts).err().map(|refusal| refusal.to_string())
}

/// Describes the expired entries. They are not refused, or an unchanged file would stop every `up` from that day on.
pub(crate) fn expiry_warnings(tokens: &[TokenDefinition]) -> Vec<String> {
    let describe = |token: &TokenDefinition| {
        let (name, at) = (&token.name, token.terms().expiry_text().unwrap_or_default());
        format!("the token {name} expired at {at}; change its `expires`, or remove it")
    };
    tokens.iter().filter(|token| token.terms().is_expired(clock::wall_seconds())).map(describe).collect()
}

/// Returns the token of an entry, and `NAME.previous` if it has a second hash.
fn convert(declared: &DeclaredToken) -> Result<Vec<TokenDefinition>, EntryProblems> {
    let grants: Result<Vec<Grant>, String> = declared.allow.iter().map(|text| Grant::parse_checked(text)).collect();
    let grants = grants.and_then(|grants| check_grants(&grants).map(|()| grants));
    let date = |text| parse_date(text).ok_or("expected a date such as 2030-01-31, or an RFC 3339 timestamp".to_owned());
    let expires_at = declared.expires.as_deref().filter(|text| *text != "never").map(date).transpose();
    let rate = declared.rate.as_deref().map(parse_rate).transpose();
    let is_paced = parse_pacing(declared.pacing.as_deref().unwrap_or("on"));

    // A wrong value is replaced by its default, so that all problems of the entry are found.
    let mut problems = EntryProblems::new();
    if !is_name(&declared.name) {
        problems.push(("name", LineError::Name.to_string()));
    }
    let hashes = value_or_note(parse_hashes(&declared.hashes), "hash", &mut problems);
    let grants = value_or_note(grants, "allow", &mut problems);
    let expires_at = value_or_note(expires_at, "expires", &mut problems);
    let rate = value_or_note(rate, "rate", &mut problems);
    let terms = Terms::new(expires_at, rate).with_pacing(value_or_note(is_paced, "pacing", &mut problems));
    if !problems.is_empty() {
        return Err(problems);
    }

    let names = [declared.name.clone(), format!("{}{PREVIOUS_SUFFIX}", declared.name)];
    let define = |(hash, name): (TokenHash, String)| {
        let token = TokenDefinition::new(&name, hash, grants.clone(), terms);
        token.check().map(|()| token).map_err(|why| vec![("name", why)])
    };
    hashes.into_iter().zip(names).map(define).collect()
}

fn value_or_note<T: Default>(parsed: Result<T, String>, key: &'static str, problems: &mut EntryProblems) -> T {
    parsed.map_err(|why| problems.push((key, why))).unwrap_or_default()
}

fn parse_hashes(texts: &[String]) -> Result<Vec<TokenHash>, String> {
    if texts.len() > 2 {
        return Err("a token has one hash, or during a rotation the new and the old one".to_owned());
    }
    texts.iter().map(|text| TokenHash::from_hex(text).ok_or_else(|| LineError::Hash.to_string())).collect()
}

/// Formats a token as an item of `tokens:`.
pub(crate) fn render(token: &TokenDefinition) -> String {
    // A JSON string is a YAML string, whatever it contains.
    let quote = |text: String| serde_json::Value::from(text).to_string();
    let grants: Vec<String> = token.grants.iter().map(|grant| quote(grant.to_string())).collect();
    let mut lines = vec![
        format!("  - name: {}", quote(token.name.clone())),
        format!("    hash: \"{}\"", token.hash),
        format!("    allow: [{}]", grants.join(", ")),
    ];
    lines.extend(token.terms().expiry_text().map(|at| format!("    expires: {at}")));
    lines.extend(token.rate.map(|rate| format!("    rate: {rate}")));
    lines.extend(token.unpaced.then(|| "    pacing: \"off\"".to_owned()));
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU32;

    use super::*;

    fn parse(text: &str) -> Result<Option<Vec<TokenDefinition>>, SpecError> {
        super::parse(text, find_refusal_of_new_cluster)
    }

    #[test]
    fn more_tokens_than_a_cluster_takes_are_one_problem() {
        let entries = (0..2000).map(|number| format!("- {{name: t{number}, hash: a{number:063x}, allow: [read]}}\n"));
        let error = parse(&format!("cluster: a\ntokens:\n{}", entries.collect::<String>())).expect_err("too many");
        assert!(
            matches!(&error.problems[..], [problem] if problem.line == 2 && problem.reason.contains("limit")),
            "{error}"
        );
    }

    #[test]
    fn a_printed_entry_reads_back_whatever_its_text() {
        let terms = [Terms::default(), Terms::new(Some(1_924_992_000), NonZeroU32::new(5)).with_pacing(false)];
        for (name, prefix) in [
            ("shop", "a/"),
            ("007", "a, b: [c]"),
            ("true", "#\"'\\\n{{ x }}"),
            ("1e3", "größe "),
            ("star", "a/*"),
            ("two", "a/ read:b/"),
        ] {
            for terms in terms {
                let grants = vec![Grant::parse("read").unwrap(), Grant::parse(&format!("write:{prefix}")).unwrap()];
                let token = TokenDefinition::new(name, TokenHash::from_hex(&"1".repeat(64)).unwrap(), grants, terms);
                assert_eq!(parse(&format!("tokens:\n{}\n", render(&token))), Ok(Some(vec![token])));
            }
        }
        assert_eq!([parse(""), parse("cluster: a"), parse("tokens: []")], [Ok(None), Ok(None), Ok(Some(Vec::new()))]);
    }

    #[test]
    fn a_second_hash_is_the_previous_token() {
        let text =
            format!("tokens: [{{name: shop, hash: [{}, {}], allow: [read:a/]}}]", "a".repeat(64), "b".repeat(64));
        let names: Vec<String> = parse(&text).unwrap().unwrap().into_iter().map(|token| token.name).collect();
        assert_eq!(names, ["shop", "shop.previous"]);
    }

    #[test]
    fn a_bad_entry_names_its_line_and_never_the_secret() {
        let good = format!("tokens:\n- name: shop\n  hash: {}\n  allow: [read]\n", "a".repeat(64));
        for (text, expected) in [
            (good.replace(&"a".repeat(64), "kv_read_secret"), "line 3"),
            (good.replace("[read]", "[\"read:\"]"), "the prefix is empty"),
            (good.replace("[read]", "[admin, read]"), "neither a prefix nor another grant"),
            (good.replace("[read]", "[\"write:a/*\"]"), "no wildcards"),
            (good.replace("[read]", "\n  - write:a/\n    write:b/"), "two grants"),
            (good.replace("[read]", "[]"), "1 to 16 grants"),
            (good.replace("  allow: [read]\n", ""), "allow is missing"),
            (good.replace("shop", "my shop"), "line 2"),
            (format!("{good}  token: kv_read_secret\n"), "line 5"),
            (format!("{good}  expires: 90d\n"), "expected a date"),
            (format!("{good}  expires:\n"), "line 5"),
            (format!("{good}  rate: 0\n"), "requests per second"),
            (format!("{good}{}", &good["tokens:\n".len()..]), "an earlier token has this name"),
            (format!("{good}{}", good["tokens:\n".len()..].replace("shop", "other")), "listed twice"),
            ("tokens:\n".to_owned(), "is not a list"),
        ] {
            let error = parse(&text).expect_err(&text).to_string();
            assert!(error.contains(expected) && !error.contains("kv_read_secret"), "{text}: {error}");
        }
    }
}
