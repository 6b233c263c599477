//! Converts between the entries of `tokens:` in cluster.yaml and token definitions.
//!
//! An error never quotes a hash, because a secret may have been pasted in its place.

use std::collections::BTreeSet;

use infra::spec::{self, DeclaredToken, SpecError};
use kvnode_api::tokens::{
    Grant, LineError, PREVIOUS_SUFFIX, Terms, TokenDefinition, TokenHash, check_grants, parse_date, parse_pacing,
    parse_rate,
};

/// Returns the tokens of a cluster.yaml, or `None` if it lacks the key.
pub(crate) fn parse(text: &str) -> Result<Option<Vec<TokenDefinition>>, SpecError> {
    let (mut names, mut hashes) = (BTreeSet::new(), BTreeSet::new());
    let entries = spec::parse_tokens(text, |declared| {
        let tokens = convert(declared)?;
        if !tokens.iter().all(|token| names.insert(token.name.clone())) {
            return Err(("name", "an earlier token has this name; for a rotation, list two hashes".to_owned()));
        }
        if !tokens.iter().all(|token| hashes.insert(token.hash)) {
            return Err(("hash", "this hash is listed twice; give each token a secret of its own".to_owned()));
        }
        Ok(tokens)
    })?;
    Ok(entries.map(|entries| entries.concat()))
}

/// Returns the token of an entry, and `NAME.previous` if it has a second hash.
fn convert(declared: &DeclaredToken) -> Result<Vec<TokenDefinition>, (&'static str, String)> {
    let grants: Result<Vec<Grant>, String> = declared.allow.iter().map(|text| Grant::parse_checked(text)).collect();
    let grants = grants.and_then(|grants| check_grants(&grants).map(|()| grants)).map_err(|why| ("allow", why))?;

    let date = |text| parse_date(text).ok_or("expected a date such as 2030-01-31, or an RFC 3339 timestamp".to_owned());
    let expires_at = declared.expires.as_deref().filter(|text| *text != "never").map(date);
    let expires_at = expires_at.transpose().map_err(|why| ("expires", why))?;
    let rate = declared.rate.as_deref().map(parse_rate).transpose().map_err(|why| ("rate", why))?;
    let is_paced = parse_pacing(declared.pacing.as_deref().unwrap_or("on")).map_err(|why| ("pacing", why))?;
    let terms = Terms::new(expires_at, rate).with_pacing(is_paced);

    if declared.hashes.len() > 2 {
        return Err(("hash", "a token has one hash, or during a rotation the new and the old one".to_owned()));
    }
    let names = [declared.name.clone(), format!("{}{PREVIOUS_SUFFIX}", declared.name)];
    let define = |(hash, name): (&String, String)| {
        let hash = TokenHash::from_hex(hash).ok_or_else(|| ("hash", LineError::Hash.to_string()))?;
        let token = TokenDefinition::new(&name, hash, grants.clone(), terms);
        token.check().map(|()| token).map_err(|why| ("name", why))
    };
    declared.hashes.iter().zip(names).map(define).collect()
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
