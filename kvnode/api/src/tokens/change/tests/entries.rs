//! Every short history of one entry of `tokens:`, and the tokens that other owners have.

use std::collections::BTreeSet;

use super::*;
use crate::tokens::{CHART_MARK, TokenOwner};

/// Declares the token `shop` with one secret for each letter.
fn entry(secrets: &str, allow: &str, prune: bool) -> TokenChange {
    let define =
        |(secret, name): (char, &str)| TokenDefinition { hash: hash(&secret.to_string()), ..token(name, allow) };
    TokenChange::Apply { tokens: secrets.chars().zip(["shop", "shop.previous"]).map(define).collect(), prune }
}

fn valid_secrets(node: &Copy) -> String {
    "abc".chars().filter(|secret| node.accepted().contains_key(&hash(&secret.to_string()))).collect()
}

/// The manual's rules for one declared token.
#[derive(Default)]
struct Model {
    valid: BTreeSet<char>,
    newest: BTreeSet<char>,
    revoked: BTreeSet<char>,
}

impl Model {
    /// Returns whether the entry has a secret that is not revoked.
    fn apply(&mut self, secrets: &str, prune: bool) -> bool {
        let listed: BTreeSet<char> = secrets.chars().collect();
        let drops_newest = !self.newest.is_subset(&listed) && !self.valid.is_disjoint(&listed);
        let first = secrets.chars().take(1).filter(|first| !self.revoked.contains(first));
        let is_outdated = drops_newest || !self.revoked.is_disjoint(&listed);

        if is_outdated && !prune && !self.valid.is_subset(&listed) {
            self.newest.extend(first.filter(|first| !self.valid.contains(first)));
        } else {
            self.newest = first.collect();
            self.revoked.extend(self.valid.extract_if(.., |secret| !listed.contains(secret)));
        }
        self.valid.extend(&listed - &self.revoked);
        !listed.is_subset(&self.revoked)
    }
}

#[test]
fn a_declared_token_has_the_secrets_of_its_entry_unless_that_looks_outdated() {
    let lists = ["a", "b", "c", "ab", "ba", "ac", "ca", "bc", "cb"];
    let steps: Vec<_> = lists.into_iter().flat_map(|list| [(list, false), (list, true)]).collect();
    for history in 0..steps.len().pow(3) {
        let history = [0, 1, 2].map(|at| steps[history / steps.len().pow(at) % steps.len()]);
        let (mut node, mut model) = (Copy::with_file(&[line("kvctl", "admin")]), Model::default());
        for (at, (secrets, prune)) in history.into_iter().enumerate() {
            let allow = format!("read:{at}/");
            node.change(&entry(secrets, &allow, prune)).unwrap();
            if model.apply(secrets, prune) {
                assert!(node.registry.tokens.iter().all(|it| it.token.grants == grants(&allow)), "{history:?}");
            }
            assert_eq!(valid_secrets(&node), String::from_iter(&model.valid), "{history:?}");

            let applied = node.registry.clone();
            node.change(&entry(secrets, &allow, prune)).unwrap();
            assert_eq!(node.registry, applied, "{history:?}");
        }
    }
}

#[test]
fn an_entry_does_not_extend_the_older_secret() {
    let mut node = Copy::with_file(&[line("kvctl", "admin")]);
    for (secrets, expires_at) in [("a", Some(1)), ("ba", Some(2_000_000_000)), ("ba", None), ("a", None)] {
        let TokenChange::Apply { mut tokens, prune } = entry(secrets, "read", false) else { unreachable!() };
        tokens.iter_mut().for_each(|token| token.expires_at = expires_at);
        node.change(&TokenChange::Apply { tokens, prune }).unwrap();
        assert_eq!(node.registry.find(hash("a")).unwrap().token.expires_at, Some(1), "{secrets}");
    }
}

#[test]
fn commands_only_revoke_a_declared_token() {
    let mut node = Copy::with_file(&[line("kvctl", "admin")]);
    node.change(&entry("ba", "read", false)).unwrap();
    for change in [update("shop", "write"), rotate("shop", "c")] {
        assert_eq!(node.change(&change), Err(TokenRefusal::Declared("shop".to_owned())));
    }
    assert_eq!(node.change(&revoke("shop.previous")).as_deref(), Ok("revoke shop.previous"));
    assert_eq!(node.change(&revoke("shop")).as_deref(), Ok("revoke shop"));
}

#[test]
fn an_entry_revokes_no_secret_of_the_commands_without_pruning() {
    for (secrets, valid, pruned) in [("b", "ab", "b"), ("c", "abc", "c")] {
        let mut node = Copy::with_file(&[line("kvctl", "admin")]);
        node.change(&TokenChange::Create { token: TokenDefinition { hash: hash("a"), ..token("shop", "read") } })
            .unwrap();
        node.change(&rotate("shop", "b")).unwrap();
        for (prune, expected) in [(false, valid), (false, valid), (true, pruned)] {
            node.change(&entry(secrets, "read", prune)).unwrap();
            assert_eq!(valid_secrets(&node), expected);
        }
    }
}

#[test]
fn an_unchanged_entry_takes_over_a_token_of_release_0_9_0() {
    let TokenChange::Apply { tokens, .. } = entry("ba", "read", false) else { unreachable!() };
    let mut node = Copy::with_file(&[line("kvctl", "admin")]);
    node.registry.tokens = tokens.into_iter().map(|token| record_of_0_9_0(1, token)).collect();

    assert_eq!(node.change(&entry("ba", "read", false)).as_deref(), Ok(""));
    assert!(node.registry.tokens.iter().all(|stored| stored.owner == TokenOwner::Declared));
    assert_eq!(node.change(&entry("c", "read", false)).unwrap().matches("revoke").count(), 2);
}

#[test]
fn two_entries_cannot_share_a_token() {
    let mut node = Copy::with_file(&[line("kvctl", "admin")]);
    node.change(&entry("ba", "read", false)).unwrap();
    let alias = |name, secret, allow| TokenDefinition { hash: hash(secret), ..token(name, allow) };
    let split =
        TokenChange::Apply { tokens: vec![alias("shop", "b", "read"), alias("boss", "a", "admin")], prune: false };
    assert_eq!(node.change(&split), Err(TokenRefusal::SecretInUse("boss".to_owned())));
}

#[test]
fn pruning_spares_the_tokens_of_the_chart_also_after_a_rotation() {
    let lines = ["admin", "backup", "metrics"].map(|name| line(name, "admin"));
    let file = Tokens::parse(&(Tokens::new(lines.into(), TokenRegistry::default()).to_text() + CHART_MARK)).unwrap();
    let mut registry = TokenRegistry::default();
    for change in [rotate("backup", "new"), create("stray", "read"), entry("", "read", true)] {
        let accepted = &file.accepted_with(&registry);
        let facts = TokenFacts { accepted, registry: &registry, caller: None, now_micros: NOW_MICROS };
        registry = registry.merged(&change.decide(facts).unwrap().delta);
    }
    let names: BTreeSet<String> = file.accepted_with(&registry).into_iter().map(|stored| stored.token.name).collect();
    assert_eq!(Vec::from_iter(names), ["admin", "backup", "backup.previous", "metrics"]);
}
