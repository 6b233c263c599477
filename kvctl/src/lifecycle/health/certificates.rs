//! The expiry of the certificates in a cluster's state directory, and the conditions that follow from it.
//!
//! They are only read here; `credentials::renewal` replaces them. Nodes cannot report these conditions once no
//! client can connect, and they know neither the load balancer's certificate nor of an unfinished rotation.

use std::path::PathBuf;

use infra::topology::NodeName;
use kvnode_api::credentials::Validity;
use kvnode_api::health::{CredentialTopic, IssuedCertificates, finish_rotation_advice};
use kvnode_api::types::{Advice, Condition, Severity};
use serde::Serialize;

use crate::session::Session;
use crate::state::certificate_plan::CertificatePlan;
use crate::state::rotation::{self, CaPhase};
use crate::state::{ClusterDir, read_bounded, secrets};

const SECONDS_PER_DAY: i64 = 24 * 60 * 60;
/// A certificate that expires within this many days is reported, which leaves a month to renew it.
pub(crate) const WARN_DAYS: i64 = 30;
/// Size limit of a certificate file in bytes.
const MAX_CERTIFICATE_BYTES: u64 = 64 * 1024;

/// The advice for an expired certificate that is not in this machine's state directory.
pub(crate) const REMOTE_EXPIRY_ADVICE: &str = "a server's certificate has expired; get a new one from its issuer, or where the cluster is managed: kvctl certs renew";

/// The expiry of one certificate.
#[derive(Debug, Serialize)]
pub(crate) struct CertificateExpiry {
    /// The certificate's owner: a node, the load balancer or the CA.
    pub of: String,
    pub file: String,
    /// Whole days until the certificate expires; negative if it has expired.
    pub days_left: Option<i64>,
    /// The reason that the file could not be read.
    pub problem: Option<String>,
}

/// Returns the expiry of the CA certificate and of each node's certificate.
#[must_use]
pub(crate) fn read_expiries<'a>(dir: &ClusterDir, nodes: impl Iterator<Item = &'a NodeName>) -> Vec<CertificateExpiry> {
    let ca = ("the authority".to_owned(), secrets::ca_file(dir));
    let nodes = nodes.map(|name| (name.to_string(), secrets::node_files(dir, name).certificate));
    std::iter::once(ca).chain(nodes).map(read_expiry).collect()
}

/// Like [`read_expiries`], with the load balancer's certificate.
pub(crate) fn read_planned_expiries(dir: &ClusterDir, plan: &CertificatePlan<'_>) -> Vec<CertificateExpiry> {
    let mut rows = read_expiries(dir, plan.nodes.iter().map(|planned| planned.node));
    if plan.balancer.is_some() {
        rows.push(read_expiry(("the load balancer".to_owned(), secrets::balancer_files(dir).certificate)));
    }
    rows
}

fn read_expiry((owner, path): (String, PathBuf)) -> CertificateExpiry {
    let days = days_left(&path);
    let file = path.display().to_string();
    CertificateExpiry { of: owner, file, days_left: days.as_ref().ok().copied(), problem: days.err() }
}

/// Reads the validity of the CA and of the certificates in `plan`. Unreadable ones are left out.
fn read_issued<'a>(dir: &ClusterDir, plan: &CertificatePlan<'a>) -> IssuedCertificates<'a> {
    let read_validity = |path: PathBuf| {
        secrets::read_certificate(&path)
            .map(|facts| Validity { not_before: facts.not_before, not_after: facts.not_after })
    };
    let nodes = plan.nodes.iter().map(|planned| planned.node);
    IssuedCertificates {
        ca: read_validity(rotation::issuer_file(dir)),
        has_newer_ca: rotation::ca_phase(dir).is_ok_and(|phase| phase != CaPhase::Idle),
        nodes: nodes
            .filter_map(|node| Some((node.as_str(), read_validity(secrets::node_files(dir, node).certificate)?)))
            .collect(),
        balancer: plan.balancer.and_then(|_| read_validity(secrets::balancer_files(dir).certificate)),
    }
}

/// Returns the warnings about expiry, and the notices about unfinished rotations.
pub(crate) fn conditions(dir: &ClusterDir, plan: &CertificatePlan<'_>) -> Vec<Condition> {
    let issued = read_issued(dir, plan);
    let now = secrets::now_seconds();
    let unfinished = |what: &str, cause, advice| {
        CredentialTopic::ROTATION.condition(Severity::Notice, &format!("{what} is not finished"), cause, advice, now)
    };
    let mut conditions = issued.conditions(now);
    if issued.has_newer_ca {
        conditions.push(unfinished("the CA", "the old CA may still be trusted", finish_rotation_advice()));
    }
    if rotation::has_spare_gossip_keys(dir) {
        let advice = Advice { action: "finish it".to_owned(), commands: vec!["kvctl certs rotate-keyring".to_owned()] };
        conditions.push(unfinished("the gossip keyring", "the keyring has several keys", advice));
    }
    conditions
}

pub(crate) fn format_advice(Advice { action, commands }: &Advice) -> String {
    format!("{action}: {}", commands.join("; then "))
}

pub(crate) fn warn_of_conditions(session: &Session, dir: &ClusterDir, plan: &CertificatePlan<'_>) {
    for condition in conditions(dir, plan) {
        session.ui.warn(format!("warning: {}; {}", condition.summary, format_advice(&condition.advice)));
    }
}

/// Returns the cause and the advice, if a certificate has expired.
pub(crate) fn describe_expired(dir: &ClusterDir, plan: &CertificatePlan<'_>) -> Option<(String, String)> {
    let issued = read_issued(dir, plan);
    let now = secrets::now_seconds();
    let mut validities = issued.nodes.iter().map(|(_, validity)| *validity).chain(issued.ca).chain(issued.balancer);
    if !validities.any(|validity| validity.not_after < now) {
        return None;
    }

    let conditions = issued.conditions(now);
    let summaries: Vec<&str> = conditions.iter().map(|condition| condition.summary.as_str()).collect();
    Some((summaries.join("; "), format_advice(&conditions.first()?.advice)))
}

/// Whether the text of an error says, in the words of rustls or curl, that a certificate has expired.
pub(crate) fn reports_expiry(text: &str) -> bool {
    text.contains("certificate expired") || text.contains("certificate has expired")
}

fn days_left(path: &std::path::Path) -> Result<i64, String> {
    let bytes = read_bounded(path, MAX_CERTIFICATE_BYTES).map_err(|error| error.to_string())?;
    let bytes = bytes.ok_or("it is missing")?;
    let end = certificates::expiry(&String::from_utf8_lossy(&bytes)).map_err(|error| error.to_string())?;
    Ok((end - secrets::now_seconds()).div_euclid(SECONDS_PER_DAY))
}
