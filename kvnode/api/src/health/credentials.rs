//! The conditions of certificates, keyrings and tokens: expiry, refused files, and differences between nodes.
//!
//! Clients match on `ConditionKind`, so these conditions have the kind `other`. Their [`CredentialTopic`] identifies
//! them in JSON, in metrics and in the journal. There is at most one for
//! each topic, and it belongs to no node, so that it never blocks the rolling restart that may end it.

use std::collections::BTreeMap;

use super::facts::{Facts, Member, advice, format_names};
use crate::credentials::{API_CERTIFICATE, CA, CERTIFICATE, CredentialReport, KEYRING, TOKENS, Validity};
use crate::times;
use crate::tokens::{EXPIRY_NOTICE, MAX_REGISTRY_BYTES, PREVIOUS_SUFFIX, format_rotation_command};
use crate::types::{Advice, Condition, ConditionKind, Severity};

const DAY: i64 = 86_400;
const CERTIFICATE_WARNING: i64 = 30 * DAY;
/// Longer, because every client needs the new CA.
const CA_WARNING: i64 = 90 * DAY;
/// Until then a difference is only a notice. Kubernetes takes over a minute to update all copies of a secret.
const DELIVERY_SECONDS: u64 = 120;
/// The number of expiring tokens for which the advice has commands.
const MAX_ADVISED_TOKENS: usize = 5;
const REGISTRY_NOTICE_PERCENT: usize = 80;

/// The type of a credential condition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct CredentialTopic {
    /// The condition's `topic`, and the metric label `kind`.
    pub name: &'static str,
    subject: &'static str,
}

impl CredentialTopic {
    /// The CA expires.
    pub const CA_EXPIRY: Self = Self { name: "ca_expiry", subject: "the CA certificate" };
    /// Node certificates expire.
    pub const NODE_EXPIRY: Self = Self { name: "certificate_expiry", subject: "the node certificate" };
    /// The load balancer's certificate expires.
    pub const BALANCER_EXPIRY: Self = Self { name: "balancer_expiry", subject: "the load balancer's certificate" };
    /// Tokens expire.
    pub const TOKEN_EXPIRY: Self = Self { name: "token_expiry", subject: "the token of" };
    /// A rotation of the CA or the keyring is unfinished.
    pub const ROTATION: Self = Self { name: "rotation_unfinished", subject: "the rotation of" };
    const API_EXPIRY: Self = Self { name: "api_certificate_expiry", subject: "the API certificate" };
    const REFUSED: Self = Self { name: "credentials_refused", subject: "a credential file" };
    const KEYRINGS: Self = Self { name: "keyrings_differ", subject: "the gossip keyrings" };
    const TOKEN_LISTS: Self = Self { name: "tokens_differ", subject: "the token lists" };
    const TOKEN_REGISTRY: Self = Self { name: "token_registry_size", subject: "the tokens and revocations" };
    const ALL: [Self; 10] = [
        Self::CA_EXPIRY,
        Self::NODE_EXPIRY,
        Self::BALANCER_EXPIRY,
        Self::TOKEN_EXPIRY,
        Self::ROTATION,
        Self::API_EXPIRY,
        Self::REFUSED,
        Self::KEYRINGS,
        Self::TOKEN_LISTS,
        Self::TOKEN_REGISTRY,
    ];

    /// Returns the topic of a condition, if it is about credentials.
    #[must_use]
    pub fn of(condition: &Condition) -> Option<Self> {
        Self::ALL.into_iter().find(|topic| condition.topic.as_deref() == Some(topic.name))
    }

    /// Creates a condition that begins at `now`, in Unix seconds. Its summary is the subject and `predicate`.
    #[must_use]
    pub fn condition(self, severity: Severity, predicate: &str, cause: &str, advice: Advice, now: i64) -> Condition {
        let summary = format!("{} {predicate}", self.subject);
        let cause = cause.to_owned();
        let since = times::moment(now.unsigned_abs().saturating_mul(1_000_000)).unwrap_or_default();
        let topic = Some(self.name.to_owned());
        Condition { kind: ConditionKind::Other, topic, severity, node: None, summary, cause, since, advice }
    }
}

/// The certificates that come from the cluster's CA, as the nodes report them or as kvctl stores them.
#[derive(Debug, Default)]
pub struct IssuedCertificates<'a> {
    /// The CA that signed the others.
    pub ca: Option<Validity>,
    /// Whether the nodes already trust the CA's successor.
    pub has_newer_ca: bool,
    /// The node certificates, by node name.
    pub nodes: Vec<(&'a str, Validity)>,
    /// The load balancer's certificate, which only kvctl knows.
    pub balancer: Option<Validity>,
}

impl IssuedCertificates<'_> {
    /// Returns a warning for each kind of certificate that has expired or soon will.
    #[must_use]
    pub fn conditions(&self, now: i64) -> Vec<Condition> {
        let expiring_ca = self.ca.filter(|ca| is_expiring(*ca, CA_WARNING, now));
        // No certificate outlives its CA, so a renewal does not help once that expires.
        let remedy = match expiring_ca {
            Some(_) if self.has_newer_ca => finish_rotation_advice(),
            Some(_) => advice("replace the CA", &["kvctl certs rotate-ca"]),
            None => advice("renew the certificates", &["kvctl certs renew"]),
        };

        let mut warnings = Vec::new();
        let mut warn = |topic, expiry: &str| warnings.push(expiry_warning(topic, expiry, remedy.clone(), now));
        if let Some(ca) = expiring_ca {
            warn(CredentialTopic::CA_EXPIRY, &describe_expiry(ca.not_after, now));
        }
        if let Some(expiry) = describe_first_expiry(&self.nodes, now) {
            warn(CredentialTopic::NODE_EXPIRY, &expiry);
        }
        if let Some(balancer) = self.balancer
            && is_expiring(balancer, CERTIFICATE_WARNING, now)
        {
            warn(CredentialTopic::BALANCER_EXPIRY, &describe_expiry(balancer.not_after, now));
        }
        warnings
    }
}

/// The advice for a CA rotation that waits for the clients.
#[must_use]
pub fn finish_rotation_advice() -> Advice {
    advice("give every client the new CA bundle, then finish the rotation", &["kvctl certs rotate-ca --finish"])
}

fn expiry_warning(topic: CredentialTopic, summary_end: &str, advice: Advice, now: i64) -> Condition {
    topic.condition(Severity::Warning, summary_end, "new connections fail after the expiry", advice, now)
}

/// A short-lived certificate is reported only in its last quarter, because ACME clients renew it in the last third.
fn is_expiring(Validity { not_before, not_after }: Validity, window: i64, now: i64) -> bool {
    not_after.saturating_sub(now) < window.min(not_after.saturating_sub(not_before) / 4)
}

fn describe_expiry(expires_at: i64, now: i64) -> String {
    let moment = times::moment(expires_at.unsigned_abs().saturating_mul(1_000_000)).unwrap_or_default();
    format!("{} at {}", if expires_at < now { "expired" } else { "expires" }, moment.replace(".000000", ""))
}

fn describe_others(count: usize) -> String {
    if count > 1 { format!(" (the first of {count})") } else { String::new() }
}

fn describe_first_expiry(nodes: &[(&str, Validity)], now: i64) -> Option<String> {
    let expiring = nodes.iter().filter(|(_, validity)| is_expiring(*validity, CERTIFICATE_WARNING, now));
    let (name, first) = expiring.clone().min_by_key(|(name, validity)| (validity.not_after, *name))?;
    Some(format!("of {name} {}{}", describe_expiry(first.not_after, now), describe_others(expiring.count())))
}

/// The credential reports of the ring members that respond.
pub(super) struct RingCredentials<'a> {
    facts: &'a Facts,
    reports: Vec<(&'a Member, &'a CredentialReport)>,
    now: i64,
}

impl<'a> RingCredentials<'a> {
    pub(super) fn new(facts: &'a Facts, by_id: &'a BTreeMap<String, CredentialReport>) -> Self {
        let members = facts.members.iter().filter(|member| member.in_ring() && member.is_reachable());
        let reports = members.filter_map(|member| Some((member, by_id.get(&member.id)?))).collect();
        Self { facts, reports, now: (facts.now_micros / 1_000_000).cast_signed() }
    }

    /// Whether every ring member that responds shows clients an expired certificate.
    pub(super) fn lock_out_clients(&self) -> bool {
        let is_expired = |report: &CredentialReport| {
            let served = report.validities.get(API_CERTIFICATE).or_else(|| report.validities.get(CERTIFICATE));
            served.is_some_and(|validity| validity.not_after < self.now)
        };
        let responding = self.facts.members.iter().filter(|member| member.in_ring() && member.is_reachable()).count();
        let expired = self.reports.iter().filter(|(_, report)| is_expired(report)).count();
        responding > 0 && expired == responding
    }

    pub(super) fn conditions(&self) -> Vec<Condition> {
        let mut conditions = self.issued_certificates().conditions(self.now);
        let api_expiry = describe_first_expiry(&self.validities(API_CERTIFICATE), self.now).map(|summary_end| {
            let action = "get a new one from its issuer and replace the files; kvctl cluster up copies them to hosts";
            expiry_warning(CredentialTopic::API_EXPIRY, &summary_end, advice(action, &[]), self.now)
        });

        // Both conditions have the same topic, so the more serious one wins.
        let keyrings = self.disjoint_keyrings().or_else(|| self.difference(CredentialTopic::KEYRINGS, KEYRING));
        let token_lists = self.difference(CredentialTopic::TOKEN_LISTS, TOKENS);
        let others =
            [api_expiry, self.refused_file(), keyrings, token_lists, self.token_expiry(), self.full_registry()];
        conditions.extend(others.into_iter().flatten());
        conditions
    }

    fn validities(&self, name: &str) -> Vec<(&'a str, Validity)> {
        let reports = self.reports.iter().copied();
        reports.filter_map(|(member, report)| Some((member.name.as_str(), *report.validities.get(name)?))).collect()
    }

    /// Collects the validity of each node's certificate and of the CA that expires first. The load balancer's
    /// certificate is left out, because only kvctl knows it.
    fn issued_certificates(&self) -> IssuedCertificates<'a> {
        let nodes = self.validities(CERTIFICATE);
        let ca = self.validities(CA).into_iter().map(|(_, ca)| ca).min_by_key(|ca| ca.not_after);
        let has_newer_ca = self.reports.iter().any(|(_, report)| report.trusts_newer_ca);
        IssuedCertificates { ca, has_newer_ca, nodes, balancer: None }
    }

    fn refused_file(&self) -> Option<Condition> {
        let refusing = self.reports.iter().filter(|(_, report)| !report.refused.is_empty());
        let cause = refusing.clone().find_map(|(_, report)| report.refused.values().next())?;
        let names = format_names(refusing.map(|(member, _)| *member));
        let summary_end = format!("was refused by {names}, and the previous one stays in force");
        let advice = advice("correct the file before the node restarts; it is then loaded within seconds", &[]);
        Some(CredentialTopic::REFUSED.condition(Severity::Warning, &summary_end, cause, advice, self.now))
    }

    /// Warns of ring members that share no keyring key with a peer. Such a node cannot send a report, so it is found in
    /// the reports of the peers that refuse its connections.
    fn disjoint_keyrings(&self) -> Option<Condition> {
        let is_refused = |member: &&Member| {
            self.reports.iter().any(|(_, report)| report.peers_without_common_key.contains(&member.id))
        };
        let names = format_names(self.facts.members.iter().filter(|member| member.in_ring()).filter(is_refused));
        if names.is_empty() {
            return None;
        }

        let cause = format!("there is no key in common with {names}");
        Some(self.difference_condition(CredentialTopic::KEYRINGS, Severity::Warning, &cause))
    }

    /// Returns a condition if the nodes have different versions of the credential `name`.
    fn difference(&self, topic: CredentialTopic, name: &str) -> Option<Condition> {
        let mut versions: BTreeMap<&String, Vec<&Member>> = BTreeMap::new();
        for (member, report) in &self.reports {
            if let Some(fingerprint) = report.fingerprints.get(name) {
                versions.entry(fingerprint).or_default().push(member);
            }
        }
        let mut groups: Vec<String> = versions.into_values().map(format_names).collect();
        groups.sort_unstable();
        let [first, second, ..] = groups.as_slice() else { return None };

        // A file that changed recently may still be on its way to the other nodes.
        let is_recent = self.reports.iter().any(|(_, report)| report.unchanged_seconds < DELIVERY_SECONDS);
        let severity = if is_recent { Severity::Notice } else { Severity::Warning };
        Some(self.difference_condition(topic, severity, &format!("one version is on {first}, another on {second}")))
    }

    fn difference_condition(&self, topic: CredentialTopic, severity: Severity, cause: &str) -> Condition {
        let advice = advice("give every node the same file", &["kvctl certs sync"]);
        topic.condition(severity, "differ between nodes", cause, advice, self.now)
    }

    /// Reports tokens that have expired or soon will. This is only a notice, because a token may be meant to expire.
    fn token_expiry(&self) -> Option<Condition> {
        // One node's token list stands for all, because lists that differ have a condition of their own.
        let report = self.reports.iter().map(|(_, report)| *report).find(|it| !it.token_expiries.is_empty())?;
        let soon = self.now.unsigned_abs() + EXPIRY_NOTICE;
        let mut expiring: Vec<(u64, &String)> = Vec::new();
        for (name, expiry) in &report.token_expiries {
            if let Some(at) = *expiry
                && at <= soon
            {
                expiring.push((at, name));
            }
        }

        // Tokens that still work come first, so that long-expired ones do not hide them.
        let has_expired = |at: u64| at.cast_signed() < self.now;
        expiring.sort_unstable_by_key(|&(at, name)| (has_expired(at), at, name));
        let (at, name) = expiring.first()?;

        let commands = token_rotation_commands(expiring.iter().map(|(_, name)| name.as_str()), report);
        let summary_end =
            format!("{name} {}{}", describe_expiry(at.cast_signed(), self.now), describe_others(expiring.len()));
        let action = if report.declared_tokens.contains(*name) {
            "give its entry in cluster.yaml a new secret and expiry, and apply the file"
        } else {
            "give its clients a new token, and revoke the old one"
        };
        let advice = Advice { action: action.to_owned(), commands };
        let cause = "its requests get 401 after the expiry";
        Some(CredentialTopic::TOKEN_EXPIRY.condition(Severity::Notice, &summary_end, cause, advice, self.now))
    }

    /// Reports a registry that is nearly full. This is only a notice, because revocations can never be removed.
    fn full_registry(&self) -> Option<Condition> {
        let bytes = self.reports.iter().map(|(_, report)| report.token_registry_bytes).max()?;
        let percent = 100 * bytes / MAX_REGISTRY_BYTES;
        (percent >= REGISTRY_NOTICE_PERCENT).then(|| {
            let summary_end = format!("take {percent} % of their {} KiB", MAX_REGISTRY_BYTES / 1024);
            let cause = "beyond that, tokens can only be revoked";
            let advice = advice("revoke the tokens that are no longer used", &["kvctl token list"]);
            CredentialTopic::TOKEN_REGISTRY.condition(Severity::Notice, &summary_end, cause, advice, self.now)
        })
    }
}

/// Returns the commands that replace the first few `expiring` tokens of a report.
fn token_rotation_commands<'a>(expiring: impl Iterator<Item = &'a str>, report: &CredentialReport) -> Vec<String> {
    let mut commands: Vec<String> = Vec::new();
    for name in expiring.take(MAX_ADVISED_TOKENS) {
        // A rotation keeps the old token as `NAME.previous`, so one that an earlier rotation left is revoked first.
        let is_previous = name.ends_with(PREVIOUS_SUFFIX);
        let previous = if is_previous { name.to_owned() } else { format!("{name}{PREVIOUS_SUFFIX}") };
        let revoke = format!("kvctl token revoke {previous}");
        if report.token_expiries.contains_key(&previous) && !commands.contains(&revoke) {
            commands.push(revoke);
        }
        if !is_previous {
            commands.push(format_rotation_command(name, report.declared_tokens.contains(name)));
        }
    }
    commands
}
