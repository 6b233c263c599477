//! Changes that were decided on the same copy, at any times, and whose results are merged in any order.

use super::*;

/// Returns the registry as release 0.9.0 stores and forwards it.
fn through_0_9_0(registry: &TokenRegistry) -> TokenRegistry {
    let strip =
        |it: &StoredToken| StoredToken { line: it.line.clone(), ..record_of_0_9_0(it.version, it.token.clone()) };
    TokenRegistry { tokens: registry.tokens.iter().map(strip).collect(), revoked: registry.revoked.clone() }
}

/// Returns the token `shop` as a command, a line and release 0.9.0 make it.
fn starts() -> [Copy; 3] {
    let mut created = Copy::with_file(&[line("kvctl", "admin")]);
    created.change(&create("shop", "write")).unwrap();
    let old = Copy { registry: through_0_9_0(&created.registry), ..created.clone() };
    [created, Copy::with_file(&[line("kvctl", "admin"), line("shop", "write")]), old]
}

/// Makes each series of changes on a copy of `start`, and returns the accepted tokens for every order of the clocks.
fn merge_outcomes(start: &Copy, one: &[TokenChange], other: &[TokenChange]) -> Vec<BTreeMap<TokenHash, Vec<Grant>>> {
    let run = |changes: &[TokenChange], now_micros: u64| {
        let mut copy = start.clone();
        changes.iter().for_each(|change| drop(copy.change_as("kvctl", now_micros, change).unwrap()));
        copy.registry
    };
    let outcome = |(first, second)| {
        let (one, other) = (run(one, first), run(other, second));
        let registry = one.merged(&other);
        assert_eq!(registry, other.merged(&one));
        for known in [&one, &other, &start.registry, &through_0_9_0(&registry), &through_0_9_0(&other)] {
            assert_eq!(registry.merged(known), registry);
        }

        let mut accepted = Copy { registry, file: start.file.clone() }.accepted();
        accepted.remove(&hash("kvctl"));
        accepted
    };
    let times = [5, NOW_MICROS + 10, NOW_MICROS + 20];
    times.into_iter().flat_map(|first| times.map(|second| (first, second))).map(outcome).collect()
}

#[test]
fn a_rotation_does_not_undo_a_concurrent_update() {
    let narrowed = |secrets: &[&str]| secrets.iter().map(|secret| (hash(secret), grants("read:a/"))).collect();
    for start in starts() {
        let (update, rotation) = ([update("shop", "read:a/")], [rotate("shop", "new"), revoke("shop.previous")]);
        assert_eq!(merge_outcomes(&start, &update, &rotation[..1]), vec![narrowed(&["shop", "new"]); 9]);
        assert_eq!(merge_outcomes(&start, &update, &rotation), vec![narrowed(&["new"]); 9]);
    }
}

#[test]
fn a_revocation_ends_the_secret_of_a_concurrent_rotation() {
    let prune = TokenChange::Apply { tokens: Vec::new(), prune: true };
    for start in starts() {
        for ending in [revoke("shop"), prune.clone()] {
            assert_eq!(merge_outcomes(&start, &[ending], &[rotate("shop", "new")]), vec![BTreeMap::new(); 9]);
        }
    }
}

#[test]
fn a_later_token_of_the_same_name_gives_an_old_secret_nothing() {
    let later = TokenDefinition { hash: hash("later"), ..token("shop", "admin") };
    for start in starts() {
        let replace = [revoke("shop"), TokenChange::Create { token: later.clone() }];
        let expected = BTreeMap::from([(later.hash, grants("admin"))]);
        assert_eq!(merge_outcomes(&start, &replace, &[rotate("shop", "new")]), vec![expected; 9]);
    }
}
