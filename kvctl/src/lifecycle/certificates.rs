//! The certificate steps of `cluster plan` and `cluster up`.
//!
//! They change only the state directory. Each provider delivers the files in its own way.

use std::path::Path;

use certificates::lifetime::CertificateFacts;
use infra::topology::Topology;

use super::health::certificates::warn_of_conditions;
use super::plan::{ClusterPlan, Subject};
use crate::error::CommandError;
use crate::session::Session;
use crate::state::certificate_plan::CertificatePlan;
use crate::state::{ClusterDir, renewal, secrets};
use crate::user_file;

/// Adds the renewal of the certificates to `plan`, if they are due.
pub(crate) fn plan_renewal(plan: &mut ClusterPlan, dir: &ClusterDir, certificates: CertificatePlan<'_>) {
    if let Some(due) = renewal::find_due(dir, certificates, secrets::now_seconds()) {
        plan.add_renewal(&due.owners());
    }
}

/// Renews the certificates if `plan` says so, and returns whether it did.
pub(crate) fn renew_as_planned(
    session: &Session,
    dir: &ClusterDir,
    topology: &Topology,
    plan: &ClusterPlan,
) -> Result<bool, CommandError> {
    let due = renewal::find_due(dir, CertificatePlan::of_topology(topology), secrets::now_seconds());
    let due = due.filter(|_| plan.has(Subject::Certificate));
    if let Some(due) = &due {
        secrets::renew_planned(dir, due)?;
        session.ui.note(format!("renewed the certificates of {}", due.owners().join(", ")));
    }
    warn_of_conditions(session, dir, &CertificatePlan::of_topology(topology));
    Ok(due.is_some())
}

/// Refuses an API certificate with which a node could not start, or kvctl could not reach it.
pub(crate) fn check_api_certificate(topology: &Topology) -> Result<(), CommandError> {
    let Some(files) = &topology.draft().api_certificate else { return Ok(()) };
    let refuse = |file: &str, problem: &str| {
        CommandError::usage(format!("api_certificate: {file} {problem}")).hint("nothing was changed")
    };
    let read = |file: &str| match user_file::read(Path::new(file), secrets::MAX_SECRET_BYTES) {
        Err(user_file::Error::Missing { .. }) => Err(refuse(file, "does not exist")),
        read => Ok(read?),
    };
    let certificate = read(&files.cert_file)?;
    let key = read(&files.key_file)?;

    let has_private_key = key.contains("PRIVATE KEY");
    let problem = match CertificateFacts::first(&certificate) {
        None => "has no PEM certificate",
        Some(facts) if facts.matches_key(&key) == Some(false) || !has_private_key => "does not belong to key_file",
        Some(facts) if facts.covers_ip_address() => {
            "covers an IP address, so kvctl would get it instead of the node's certificate; use one with only DNS names"
        }
        Some(_) => return Ok(()),
    };
    Err(refuse(&files.cert_file, problem))
}
