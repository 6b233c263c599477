//! The subject of `verify`: a cluster, its specification, and the input through which it is observed.
//!
//! The input is the live cluster, a snapshot, or a Terraform plan or state.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use infra::network::Waiver;
use infra::resource::DesiredResource;
use infra::topology::Topology;
use infra::verify::check::Topic;
use infra::verify::exposure::{self, inventory::Inventory};
use infra::verify::finding::{FindingStatus, GroupChange, VerifyReport};
use infra::verify::local;
use infra::verify::matrix::ObservedNetwork;
use infra::verify::render::{ReportSource, VerifyDocument};
use infra::verify::snapshot::{AccountVisibility, Snapshot, SnapshotSource};
use infra::verify::terraform::{self, TerraformReading};

use super::all_groups::{AllGroupsScope, GroupsObservation};
use super::files::write;
use super::input::{self, check_source, terraform_read_error};
use super::options::{Input, VerifyOptions};
use super::{desired, machine};
use crate::advice::quote_path;
use crate::aws::{self, definition as aws_definition};
use crate::error::CommandError;
use crate::lifecycle::request::ClusterRequest;
use crate::local::load_existing;
use crate::roll::runner::journal_file::now_rfc3339;
use crate::session::Session;
use crate::state::{ClusterDir, LocalClusterState};

/// The cluster, input and topics to verify.
pub(super) struct VerifySubject {
    from: Input,
    /// The requested topics that apply to this kind of cluster.
    pub(super) topics: BTreeSet<Topic>,
    cluster: VerifyTarget,
    /// The specification file, if one was given.
    pub(super) specification: Option<PathBuf>,
}

enum VerifyTarget {
    Network(Box<aws_definition::AwsTarget>),
    Local {
        folder: ClusterDir,
        saved: Box<LocalClusterState>,
        topology: Box<Topology>,
        probe: bool,
    },
    /// All security groups, instead of one cluster.
    Account(AllGroupsScope),
}

/// One observation of the cluster or security groups being verified.
pub(super) struct VerifyObservation {
    /// The time of the observation, in RFC 3339 and UTC.
    pub(super) taken: String,
    /// The number of AWS calls made.
    pub(super) calls: usize,
    /// Notes about parts of the input that were not checked.
    pub(super) notes: Vec<String>,
    /// Values that Terraform marks as sensitive, and that the checks of a cluster may quote.
    pub(super) sensitive: Vec<String>,
    data: ObservedData,
}

impl VerifyObservation {
    /// Wraps a snapshot of AWS.
    pub(super) fn from_snapshot(snapshot: Snapshot, desired: Vec<DesiredResource>) -> Self {
        let taken = snapshot.taken.clone();
        let calls = snapshot.calls;
        Self {
            taken,
            calls,
            notes: Vec::new(),
            sensitive: Vec::new(),
            data: ObservedData::Snapshot { snapshot: Box::new(snapshot), desired },
        }
    }
}

enum ObservedData {
    Snapshot { snapshot: Box<Snapshot>, desired: Vec<DesiredResource> },
    Machine(local::LocalMachineSnapshot),
    Groups { inventory: Box<Inventory>, scope: String },
}

/// Resolves the options into a subject, without observing anything. Without a `request` for a cluster, the subject is
/// all security groups.
///
/// # Errors
/// The options conflict, or name something that does not exist.
pub(super) fn resolve(
    session: &Session,
    request: Option<&ClusterRequest>,
    verify: &VerifyOptions,
    from: Input,
) -> Result<VerifySubject, CommandError> {
    let Some(request) = request else {
        return resolve_all_groups(verify, from);
    };

    check_cluster_options(verify, &from)?;

    let is_local = from == Input::Local;
    let available = if is_local { local::topics() } else { Topic::ALL.into_iter().collect() };
    let topics = select_topics(available, verify.topic)?;
    let cluster = if is_local {
        resolve_local_target(session, request, verify)?
    } else {
        resolve_network_target(session, request)?
    };
    Ok(VerifySubject { from, topics, cluster, specification: verify.file.clone() })
}

fn resolve_all_groups(verify: &VerifyOptions, from: Input) -> Result<VerifySubject, CommandError> {
    let cluster = VerifyTarget::Account(AllGroupsScope::from_options(verify, &from)?);
    // Code scanning tools need a file to attach results to.
    let specification = match &from {
        Input::TerraformPlan(path) | Input::TerraformState(path) | Input::DescribedGroups(path) => Some(path.clone()),
        _ => verify.file.clone(),
    };
    Ok(VerifySubject { from, topics: [Topic::SgRules].into(), cluster, specification })
}

/// Refuses an input that describes no cluster, and options that are for the other kind of cluster.
fn check_cluster_options(verify: &VerifyOptions, from: &Input) -> Result<(), CommandError> {
    if matches!(from, Input::DescribedGroups(_)) {
        return Err(
            CommandError::usage("a list of security groups does not describe a cluster").hint("add --all-groups")
        );
    }
    let is_local = *from == Input::Local;
    if verify.probe && !is_local {
        return Err(CommandError::usage("--probe works only on a local cluster")
            .hint("a cluster in AWS is checked through the AWS API; omit --probe"));
    }
    if verify.save_snapshot.is_some() && is_local {
        return Err(CommandError::usage("--save-snapshot is for clusters in AWS"));
    }
    Ok(())
}

/// Returns the requested topic, or by default all that are available. Only a local cluster lacks some.
fn select_topics(available: BTreeSet<Topic>, requested: Option<Topic>) -> Result<BTreeSet<Topic>, CommandError> {
    match requested {
        None => Ok(available),
        Some(topic) if available.contains(&topic) => Ok(BTreeSet::from([topic])),
        Some(topic) => {
            let names: Vec<&str> = available.iter().map(|known| known.name()).collect();
            Err(CommandError::usage(format!("a local cluster has no {topic}"))
                .hint(format!("it has {}; for a cluster in AWS, add --provider aws", names.join(", "))))
        }
    }
}

fn resolve_local_target(
    session: &Session,
    request: &ClusterRequest,
    verify: &VerifyOptions,
) -> Result<VerifyTarget, CommandError> {
    if verify.file.is_some() {
        return Err(CommandError::usage("a local cluster is always checked against the layout saved by `cluster up`")
            .hint("omit the file"));
    }
    let (dir, saved, topology) = load_existing(session, request)?;
    let saved = Box::new(saved);
    let topology = Box::new(topology);
    Ok(VerifyTarget::Local { folder: dir, saved, topology, probe: verify.probe })
}

fn resolve_network_target(session: &Session, request: &ClusterRequest) -> Result<VerifyTarget, CommandError> {
    let target = aws_definition::resolve(session, request)?;
    if !target.network.is_placed() {
        let message = format!("the addresses of {} in its VPC are not known on this machine", target.name);
        return Err(CommandError::usage(message)
            .hint("run `kvctl cluster up` or `kvctl cluster share --fetch` first")
            .hint("or set `private_cidr`, `public_cidr` and `addresses` in each zone of cluster.yaml"));
    }
    Ok(VerifyTarget::Network(Box::new(target)))
}

impl VerifySubject {
    /// The cluster's name, or a description of the groups that were checked.
    pub(super) fn name(&self, observation: &VerifyObservation) -> String {
        match (&self.cluster, &observation.data) {
            (VerifyTarget::Network(target), _) => target.name.to_string(),
            (VerifyTarget::Local { folder: dir, .. }, _) => dir.cluster().to_string(),
            (VerifyTarget::Account(_), ObservedData::Groups { scope, .. }) => scope.clone(),
            (VerifyTarget::Account(_), _) => String::new(),
        }
    }

    /// Returns the waivers, with which the specification temporarily accepts findings.
    pub(super) fn waivers(&self) -> &[Waiver] {
        match &self.cluster {
            VerifyTarget::Network(target) => target.network.waivers(),
            VerifyTarget::Account(account) => &account.policy.waivers,
            VerifyTarget::Local { .. } => &[],
        }
    }

    /// Describes the empty values in the policy for all groups.
    pub(super) fn warnings(&self) -> &[String] {
        match &self.cluster {
            VerifyTarget::Account(account) => &account.warnings,
            VerifyTarget::Network(_) | VerifyTarget::Local { .. } => &[],
        }
    }

    /// Whether all groups of a plan or state are checked, whose policy may serve other stacks too.
    pub(super) const fn is_stack(&self) -> bool {
        matches!(self.cluster, VerifyTarget::Account(_))
            && matches!(self.from, Input::TerraformPlan(_) | Input::TerraformState(_))
    }

    /// Returns the kind of input, for the report.
    pub(super) fn origin(&self) -> ReportSource {
        match self.from {
            Input::Live => ReportSource::Live,
            Input::TerraformPlan(_) => ReportSource::TerraformPlan,
            Input::TerraformState(_) => ReportSource::TerraformState,
            Input::DescribedGroups(_) => ReportSource::DescribeSecurityGroups,
            Input::Snapshot(_) => ReportSource::Snapshot,
            Input::Local => ReportSource::Local,
            Input::Specification => unreachable!("invariant: the specification alone gets no report"),
        }
    }

    /// Whether the input is a running cluster, which can change, rather than a file.
    pub(super) fn is_live(&self) -> bool {
        matches!(self.from, Input::Live | Input::Local)
    }

    /// Returns the target if the input is a live AWS cluster.
    #[cfg(feature = "aws")]
    pub(super) fn live_network(&self) -> Option<&aws_definition::AwsTarget> {
        match (&self.cluster, &self.from) {
            (VerifyTarget::Network(target), Input::Live) => Some(target),
            _ => None,
        }
    }

    /// Observes the subject once.
    ///
    /// # Errors
    /// The source cannot be read.
    pub(super) async fn observe(&self, session: &Session) -> Result<VerifyObservation, CommandError> {
        match &self.cluster {
            VerifyTarget::Local { folder: dir, saved, topology, probe } => {
                let machine = machine::observe(dir, saved, topology, *probe).await;
                Ok(VerifyObservation {
                    taken: now_rfc3339(),
                    calls: 0,
                    notes: Vec::new(),
                    sensitive: Vec::new(),
                    data: ObservedData::Machine(machine),
                })
            }
            VerifyTarget::Account(account) => {
                let GroupsObservation { inventory, scope, taken, calls, notes } =
                    account.observe(session, &self.from).await?;
                Ok(VerifyObservation {
                    taken,
                    calls,
                    notes,
                    sensitive: Vec::new(),
                    data: ObservedData::Groups { inventory: Box::new(inventory), scope },
                })
            }
            VerifyTarget::Network(target) => self.observe_network(session, target).await,
        }
    }

    /// Observes a cluster in AWS, live or through a file.
    async fn observe_network(
        &self,
        session: &Session,
        target: &aws_definition::AwsTarget,
    ) -> Result<VerifyObservation, CommandError> {
        match &self.from {
            // `Local` never gets here, because it selects a local cluster.
            Input::Live | Input::Local => {
                Ok(observe_snapshot(target, aws::snapshot(session, target, now_rfc3339()).await?))
            }
            Input::Snapshot(path) => Ok(observe_snapshot(target, load_snapshot(path)?)),
            Input::TerraformPlan(path) => {
                observe_terraform_file(session, path, target, &SnapshotSource::TerraformPlan).await
            }
            Input::TerraformState(path) => {
                observe_terraform_file(session, path, target, &SnapshotSource::TerraformState).await
            }
            Input::DescribedGroups(_) | Input::Specification => {
                unreachable!("invariant: a cluster is never observed through this input")
            }
        }
    }

    /// Returns the network of a cluster in AWS, as it was observed.
    pub(super) fn observed_network<'a>(&'a self, observation: &'a VerifyObservation) -> Option<ObservedNetwork<'a>> {
        let ObservedData::Snapshot { snapshot, desired } = &observation.data else { return None };
        let VerifyTarget::Network(target) = &self.cluster else { return None };
        Some(ObservedNetwork { network: &target.network, desired, snapshot, sensitive: &observation.sensitive })
    }

    /// Replaces the advice to create the cluster if a plan or state lacks it, since the file is probably about others.
    pub(super) fn advise_all_groups(&self, document: &mut VerifyDocument) {
        const CLUSTER_EXISTS: &str = "KV-CLUSTER-003";
        let (Input::TerraformPlan(path) | Input::TerraformState(path)) = &self.from else { return };

        for finding in document.findings.iter_mut().filter(|finding| finding.id == CLUSTER_EXISTS) {
            let advice =
                "for another cluster, pass its cluster.yaml with -f; to check all security groups of this input";
            if finding.status == FindingStatus::Fail && path.is_file() {
                finding.fix = format!("{advice}: kvctl verify sg-rules {} --all-groups", quote_path(path));
            } else if finding.status == FindingStatus::Fail {
                finding.fix = format!("{advice}, use sg-rules with --all-groups");
            }
        }
    }

    /// Lists what a plan opens and closes, if that was requested.
    pub(super) fn changes(&self, observation: &VerifyObservation) -> Option<Vec<GroupChange>> {
        let ObservedData::Groups { inventory, .. } = &observation.data else { return None };
        let VerifyTarget::Account(account) = &self.cluster else { return None };
        account.only_changes.then(|| exposure::list_changes(inventory))
    }

    /// Runs the checks on an observation.
    pub(super) fn run_checks(&self, observation: &VerifyObservation) -> VerifyReport {
        match (&observation.data, &self.cluster) {
            (ObservedData::Snapshot { snapshot, desired }, VerifyTarget::Network(target)) => {
                infra::verify::verify(&target.network, desired, snapshot, &self.topics)
            }
            (ObservedData::Machine(machine), _) => local::verify(machine, &self.topics),
            (ObservedData::Groups { inventory, .. }, VerifyTarget::Account(account)) => {
                let verify = if account.only_changes { exposure::verify_changes } else { exposure::verify };
                verify(inventory, &account.policy.denied)
            }
            (ObservedData::Snapshot { .. } | ObservedData::Groups { .. }, _) => {
                unreachable!("invariant: a subject checks its own observation")
            }
        }
    }
}

fn load_snapshot(path: &Path) -> Result<Snapshot, CommandError> {
    let text = input::read_text(path, "to create one: kvctl verify --save-snapshot FILE")?;
    Snapshot::load(&text).map_err(|error| {
        CommandError::usage(format!("{} cannot be used", path.display()))
            .because(&error)
            .hint("to create one: kvctl verify --save-snapshot FILE")
    })
}

/// Pairs a snapshot with the resources that the target should have.
fn observe_snapshot(target: &aws_definition::AwsTarget, snapshot: Snapshot) -> VerifyObservation {
    let account = target.pinned.as_ref().map(|location| location.account.as_str());
    let desired = desired::resources_for_snapshot(&target.network_for(&snapshot.observed), account, &snapshot);
    VerifyObservation::from_snapshot(snapshot, desired)
}

async fn observe_terraform_file(
    session: &Session,
    path: &Path,
    target: &aws_definition::AwsTarget,
    expected: &SnapshotSource,
) -> Result<VerifyObservation, CommandError> {
    let text = input::read_terraform(session, path, &input::configuration_dirs(path, None)).await?;
    let TerraformReading { snapshot, notes, .. } =
        terraform::read(&text, &target.network).map_err(|error| terraform_read_error(path, &error))?;
    check_source(path, &snapshot.source, expected)?;

    let sensitive = terraform::sensitive_strings(&text).map_err(|error| terraform_read_error(path, &error))?;
    Ok(VerifyObservation { notes, sensitive, ..observe_snapshot(target, snapshot) })
}

/// Saves the snapshot if `--save-snapshot` was given.
///
/// # Errors
/// The file cannot be written.
pub(super) fn save_snapshot(
    session: &Session,
    verify: &VerifyOptions,
    observation: &VerifyObservation,
) -> Result<(), CommandError> {
    let Some(path) = &verify.save_snapshot else { return Ok(()) };
    let ObservedData::Snapshot { snapshot, .. } = &observation.data else { return Ok(()) };
    write(path, &snapshot.save(AccountVisibility::Hidden))?;
    session.ui.note(format!("saved the snapshot to {0}; to verify it later, use --from snapshot {0}", path.display()));
    Ok(())
}
