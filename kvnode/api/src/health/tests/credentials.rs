//! The conditions of certificates, keyrings and tokens.

use super::*;
use crate::credentials::{API_CERTIFICATE, CA, CERTIFICATE, KEYRING, TOKENS, Validity};

fn in_days(days: i64) -> i64 {
    (NOW / 1_000_000).cast_signed() + days * 86_400
}

fn set_validity(report: &mut CredentialReport, name: &str, lifetime: i64, left: i64) {
    report
        .validities
        .insert(name.to_owned(), Validity { not_before: in_days(left - lifetime), not_after: in_days(left) });
}

/// Asserts the verdict, topics and commands after `change` has been applied to the reports of the first `nodes` nodes.
#[track_caller]
fn check(nodes: usize, change: impl Fn(&mut CredentialReport), expected: &str) {
    let facts = three_node_facts(|_| {});
    let fingerprints = [KEYRING, TOKENS].map(|name| (name.to_owned(), "same".to_owned())).into();
    let report = CredentialReport { fingerprints, unchanged_seconds: 600, ..CredentialReport::default() };
    let mut reports: BTreeMap<_, _> = facts.members.iter().map(|member| (member.id.clone(), report.clone())).collect();
    reports.values_mut().take(nodes).for_each(change);
    let mut health = assess_with_details(&facts, &NodeDetails { credentials: reports, ..NodeDetails::default() });
    let mut journal = Journal::default();
    journal.record(&mut health);
    journal.record(&mut health);
    assert_eq!(health.events.len(), health.conditions.len(), "each condition begins once");
    let mut found = vec![format!("{:?}", health.verdict)];
    for condition in &health.conditions {
        found.push(CredentialTopic::of(condition).expect("a topic").name.to_owned());
        found.extend(condition.advice.commands.iter().map(|command| command.replace("kvctl ", "")));
    }
    assert_eq!(found.join(", "), expected);
}

#[test]
fn expiry_is_reported_early_with_advice_that_ends_it() {
    check(1, |it| set_validity(it, CERTIFICATE, 1825, 31), "Healthy");
    check(1, |it| set_validity(it, CERTIFICATE, 1825, 29), "Degraded, certificate_expiry, certs renew");
    check(2, |it| set_validity(it, CERTIFICATE, 1825, -1), "Degraded, certificate_expiry, certs renew");
    check(3, |it| set_validity(it, CERTIFICATE, 1825, -1), "Unavailable, certificate_expiry, certs renew");
    check(1, |it| set_validity(it, API_CERTIFICATE, 90, 29), "Healthy");
    check(1, |it| set_validity(it, API_CERTIFICATE, 90, 20), "Degraded, api_certificate_expiry");
    let both = |it: &mut CredentialReport| {
        set_validity(it, CA, 3650, 20);
        set_validity(it, CERTIFICATE, 1825, 20);
    };
    check(3, both, "Degraded, ca_expiry, certs rotate-ca, certificate_expiry, certs rotate-ca");
    let rotating = |it: &mut CredentialReport| {
        set_validity(it, CA, 3650, 89);
        it.trusts_newer_ca = true;
    };
    check(3, rotating, "Degraded, ca_expiry, certs rotate-ca --finish");
}

#[test]
fn token_advice_first_revokes_a_previous_token_that_blocks_the_rotation() {
    let tokens = [("shop", Some(3)), ("shop.previous", None), ("later", Some(15))];
    let tokens = tokens.map(|(name, days)| (name.to_owned(), days.map(|days| in_days(days).unsigned_abs())));
    let expected = "Healthy, token_expiry, token revoke shop.previous, token rotate shop --expires 90d";
    check(1, |it| it.token_expiries = tokens.clone().into(), expected);
}

#[test]
fn advice_for_a_declared_token_does_not_rotate_it() {
    let declare = |it: &mut CredentialReport| {
        it.token_expiries = [("shop".to_owned(), Some(in_days(3).unsigned_abs()))].into();
        it.declared_tokens = ["shop".to_owned()].into();
    };
    check(1, declare, "Healthy, token_expiry, token generate shop --expires 90d --out shop.new.token");
}

#[test]
fn a_registry_is_reported_from_four_fifths_of_its_limit() {
    let threshold = (4 * crate::tokens::MAX_REGISTRY_BYTES).div_ceil(5);
    check(1, |it| it.token_registry_bytes = threshold - 1, "Healthy");
    check(1, |it| it.token_registry_bytes = threshold, "Healthy, token_registry_size, token list");
}

#[test]
fn differences_become_warnings_once_delivery_should_have_ended() {
    let differ = |name: &'static str, seconds| {
        move |it: &mut CredentialReport| {
            it.fingerprints.insert(name.to_owned(), "other".to_owned());
            it.unchanged_seconds = seconds;
        }
    };
    check(1, differ(TOKENS, 5), "Healthy, tokens_differ, certs sync");
    check(1, differ(TOKENS, 120), "Degraded, tokens_differ, certs sync");
    check(2, differ(KEYRING, 120), "Degraded, keyrings_differ, certs sync");
    check(3, differ(KEYRING, 120), "Healthy");
    check(1, |it| it.peers_without_common_key.push("id of b1".to_owned()), "Degraded, keyrings_differ, certs sync");
    check(1, |it| it.peers_without_common_key.push("id of another cluster's node".to_owned()), "Healthy");
}
