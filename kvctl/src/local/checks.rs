//! `kvctl doctor` for a local cluster: certificates, binaries, stores, clocks and the ring.
//!
//! Nothing is changed.

use std::path::{Path, PathBuf};

use infra::processes::ObservedProcess;
use infra::topology::{NodeName, Topology};

use super::control::launch;
use super::control::observe;
use crate::error::CommandError;
use crate::lifecycle::health::check::{CheckGrade, DataCheck, DoctorCheck};
use crate::lifecycle::health::status::ClusterAssessment;
use crate::lifecycle::health::{certificates, health_checks};
use crate::lifecycle::unfinished::Unfinished;
use crate::nodes::clients::NodeClients;
use crate::nodes::process::{self, ProcessRecord};
use crate::roll::artifacts;
use crate::state::certificate_plan::CertificatePlan;
use crate::state::{ClusterDir, LocalClusterState};

pub(crate) async fn doctor_checks(dir: &ClusterDir, check_data: DataCheck) -> Vec<DoctorCheck> {
    health_checks(dir, check_data).await.into_iter().chain(state_checks(dir)).collect()
}

/// Observes the processes and queries every node.
pub(super) async fn assess(
    dir: &ClusterDir,
    saved: &LocalClusterState,
    topology: &Topology,
) -> Result<ClusterAssessment, CommandError> {
    let observation = observe::observe_nodes(dir, saved, topology, launch::MachineResources::observe()).await;
    let clients = NodeClients::new(dir, topology)?;
    let assessment =
        ClusterAssessment::from_processes(dir.cluster().as_str(), topology, &observation.nodes, &clients).await;
    let can_start = |node: &NodeName| {
        matches!(
            observation.nodes.get(node),
            Some(ObservedProcess::Stopped | ObservedProcess::Died { .. } | ObservedProcess::ForeignPid { .. })
        )
    };
    let assessment = assessment.with_certificates(dir, &CertificatePlan::of_topology(topology));
    Ok(assessment.with_remedies(Unfinished::load(dir), can_start).with_lower_floor_advice())
}

/// Checks the health that the nodes report. There are no checks for a stopped cluster, or for one whose layout cannot
/// be read, which [`state_checks`] reports.
async fn health_checks(dir: &ClusterDir, check_data: DataCheck) -> Vec<DoctorCheck> {
    let Ok(Some(saved)) = dir.load() else { return Vec::new() };
    let Ok(topology) = Topology::parse(saved.draft.clone()) else { return Vec::new() };
    match assess(dir, &saved, &topology).await {
        Ok(assessment) => health_checks::doctor_checks(&assessment, check_data).await,
        Err(error) => vec![DoctorCheck::new("health", CheckGrade::Fail, error.render())],
    }
}

/// Checks the saved state, the certificates and the binaries. A cluster without saved state has nothing to check.
fn state_checks(dir: &ClusterDir) -> Vec<DoctorCheck> {
    let saved = match dir.load() {
        Ok(Some(saved)) => saved,
        Ok(None) => return Vec::new(),
        Err(error) => {
            let error = CommandError::from(error);
            return vec![DoctorCheck::new("state", CheckGrade::Fail, error.render())];
        }
    };
    let Ok(topology) = Topology::parse(saved.draft) else {
        return vec![DoctorCheck::new("state", CheckGrade::Fail, "cluster.json describes an invalid cluster")];
    };

    vec![check_certificates(dir, &topology), check_binaries(dir, &topology)]
}

/// Checks the certificate that expires first, or one that cannot be read.
fn check_certificates(dir: &ClusterDir, topology: &Topology) -> DoctorCheck {
    let rows = certificates::read_expiries(dir, topology.nodes().iter().map(|node| &node.name));
    // An unreadable certificate has no `days_left`, and `None` sorts before every number.
    let most_urgent = rows.iter().min_by_key(|row| row.days_left);
    let (grade, found) = match most_urgent {
        Some(expiry) => grade_earliest_expiry(expiry),
        None => (CheckGrade::Unknown, "no certificates were found".to_owned()),
    };

    // `read_expiries` lists the CA first.
    let is_ca_expiring = rows.first().and_then(|ca| ca.days_left).is_some_and(|days| days < certificates::WARN_DAYS);
    let fix = if is_ca_expiring { "kvctl certs rotate-ca" } else { "kvctl certs renew" };
    DoctorCheck::new("certificates", grade, found).with_fix(fix)
}

fn grade_earliest_expiry(expiry: &certificates::CertificateExpiry) -> (CheckGrade, String) {
    let owner = &expiry.of;
    let Some(days) = expiry.days_left else {
        let problem = expiry.problem.as_deref().unwrap_or_default();
        return (CheckGrade::Fail, format!("certificate of {owner}: {problem}"));
    };
    let grade = match days {
        ..0 => CheckGrade::Fail,
        0..certificates::WARN_DAYS => CheckGrade::Warning,
        _ => CheckGrade::Ok,
    };
    (grade, format!("the certificate of {owner} expires first, in {days} days"))
}

/// Checks that all nodes run the same binary, and that its file was not replaced, which would change the next start.
fn check_binaries(dir: &ClusterDir, topology: &Topology) -> DoctorCheck {
    let title = "program";
    let running =
        topology.nodes().iter().filter_map(|node| Some((&node.name, process::find_for_node(dir, &node.name)?)));
    let running: Vec<_> = running.collect();

    let replaced = running.iter().filter(|(_, record)| is_binary_replaced(record));
    let replaced: Vec<String> = replaced.map(|(name, _)| name.to_string()).collect();
    if !replaced.is_empty() {
        let found = format!("{}: the binary was replaced after the node started", replaced.join(", "));
        return DoctorCheck::new(title, CheckGrade::Warning, found)
            .with_fix("to run the new binary: kvctl rolling-restart");
    }

    let mut binaries: Vec<&Path> = running.iter().map(|(_, record)| record.program.as_path()).collect();
    binaries.sort();
    binaries.dedup();
    let list = binaries.iter().map(|path| path.display().to_string()).collect::<Vec<_>>().join(", ");
    match binaries.len() {
        0 => DoctorCheck::new(title, CheckGrade::Ok, "no node is running"),
        1 => DoctorCheck::new(title, CheckGrade::Ok, format!("{} nodes run {list}", running.len())),
        _ => DoctorCheck::new(title, CheckGrade::Warning, format!("the nodes run different binaries: {list}"))
            .with_fix("finish the upgrade: kvctl rolling-restart --resume"),
    }
}

/// Whether the file that a process runs is no longer the one at the path that it was started from.
fn is_binary_replaced(record: &ProcessRecord) -> bool {
    let running_binary = PathBuf::from(format!("/proc/{}/exe", record.pid));
    !artifacts::same_file(&running_binary, &record.program)
}
