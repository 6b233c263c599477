//! Decides whether `cluster up` renews a cluster's certificates.
//!
//! If one is due, all are renewed, which keeps the zones' expiry dates apart. Nothing is written here.

use certificates::lifetime::staggered_validity;

use super::ClusterDir;
use super::certificate_plan::CertificatePlan;
use super::secrets::{self, CertificatePaths};

const DAY: i64 = 86_400;
/// Expiry dates that differ by at most this many seconds count as equal.
const EXPIRY_TOLERANCE: i64 = DAY;
/// The load balancer's certificate expires with those of the first zone.
const BALANCER_ZONE: usize = 0;

/// Returns the part of `plan` to renew now, if any. Nodes that have no certificate yet are left out.
pub(crate) fn find_due<'a>(dir: &ClusterDir, mut plan: CertificatePlan<'a>, now: i64) -> Option<CertificatePlan<'a>> {
    // Without a usable CA nothing can be renewed, and the rest of `up` may not need it. Health reports the expiry.
    let ca_expiry = secrets::load_ca(dir).ok()?.facts().not_after;
    if ca_expiry <= now {
        return None;
    }

    plan.nodes.retain(|planned| secrets::node_files(dir, planned.node).certificate.exists());
    let is_due = |files: CertificatePaths, zone: usize| {
        let validity = staggered_validity(plan.lifetime(), zone, ca_expiry, now);
        let renewed_expiry = now + validity.as_secs().cast_signed();
        needs_renewal(&files, &plan, renewed_expiry, now)
    };

    let is_any_due = plan.nodes.iter().any(|planned| is_due(secrets::node_files(dir, planned.node), planned.zone))
        || (plan.balancer.is_some() && is_due(secrets::balancer_files(dir), BALANCER_ZONE));
    is_any_due.then_some(plan)
}

/// Returns the time after which the first certificate of `plan` is due, in seconds since 1970.
#[cfg(feature = "aws")]
pub(crate) fn first_due_after(dir: &ClusterDir, plan: &CertificatePlan<'_>) -> Option<i64> {
    let nodes = plan.nodes.iter().map(|planned| secrets::node_files(dir, planned.node));
    let files = nodes.chain(plan.balancer.map(|_| secrets::balancer_files(dir)));
    files.filter_map(|files| Some(secrets::read_certificate(&files.certificate)?.due_after())).min()
}

/// Whether to replace a certificate with one that expires at `renewed_expiry`. Times are seconds since 1970. A missing
/// or unreadable certificate has no expiry to check, and does not trigger a renewal.
fn needs_renewal(files: &CertificatePaths, plan: &CertificatePlan<'_>, renewed_expiry: i64, now: i64) -> bool {
    let Some(certificate) = secrets::read_certificate(&files.certificate) else { return false };
    let expiry = certificate.not_after;

    // No certificate outlives its CA, so a renewal shortly before the CA expires may gain nothing.
    let renewal_helps = renewed_expiry > expiry + EXPIRY_TOLERANCE || expiry < now;
    let exceeds_configured_days = plan.days.is_some_and(|days| expiry > now + i64::from(days) * DAY + EXPIRY_TOLERANCE);

    // An interrupted renewal may have replaced only the key.
    let key = secrets::read_text(&files.key).ok().flatten().unwrap_or_default();
    let has_wrong_key = certificate.matches_key(&key) == Some(false);

    (certificate.is_due(now) && renewal_helps) || exceeds_configured_days || has_wrong_key
}

#[cfg(test)]
mod tests {
    use infra::topology::{LocalSpec, Topology};

    use super::*;

    #[test]
    fn renewal_is_due_near_expiry_for_a_shorter_lifetime_and_after_an_interruption() {
        let temporary = tempfile::tempdir().expect("a directory");
        let topology =
            |certificate_days| Topology::parse(LocalSpec { certificate_days, ..LocalSpec::default() }).expect("valid");
        let (default, short) = (topology(None), topology(Some(90)));
        let dir = ClusterDir::new(temporary.path(), default.cluster());
        secrets::ensure(&dir, &default, false).expect("made");
        let is_due = |topology, days: i64| {
            find_due(&dir, CertificatePlan::of_topology(topology), secrets::now_seconds() + days * DAY).is_some()
        };
        assert_eq!([0, 1720, 1722, 3000, 3651].map(|days| is_due(&default, days)), [false, false, true, true, false]);
        assert!(is_due(&short, 0));
        secrets::renew_planned(&dir, &CertificatePlan::of_topology(&short)).expect("renewed");
        assert_eq!([0, 58].map(|days| is_due(&short, days)), [false, true]);
        let [a1, b1] = [0, 1].map(|index| secrets::node_files(&dir, &short.nodes()[index].name).key);
        std::fs::copy(a1, b1).expect("copied");
        assert!(is_due(&short, 0));
    }
}
