//! Delivers changed tokens and certificates from the state directory to the parameters in AWS, then to the nodes.
//!
//! A file lists the pending items from before the change until every instance has them. After an interruption the next
//! `token`, `certs` or `cluster up` resumes. New instances read the parameters.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use certificates::write_private;
use infra::apply::ApplyClock;
use infra::network::Network;
use infra::plan::with_manager_tag;
use infra::provider::CloudFailure;
use infra::terraform::{KVCTL, TERRAFORM};
use infra::topology::NodeName;

use crate::aws::account::connection::{AwsConnection, AwsTarget};
use crate::aws::account::failure::{self, DURING_UP};
use crate::aws::control::clock::RunClock;
use crate::aws::control::instances::{InstanceList, ReloadOutcome};
use crate::aws::control::material;
use crate::aws::state::AwsCommand;
use crate::aws::state::summary::ClusterSummary;
use crate::context::AwsEngine;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::options::AffectedCredentials;
use crate::lifecycle::plan::{Action, Change, ClusterPlan, Subject};
use crate::lifecycle::unfinished::Unfinished;
use crate::nodes::credentials::NodeMetrics;
use crate::session::Session;
use crate::state::certificate_plan::CertificatePlan;
use crate::state::{ClusterDir, read_bounded, renewal, secrets};

/// The file that lists the undelivered items, one per line.
const FILE: &str = crate::state::aws::UNDELIVERED_FILE;
/// Size limit of [`FILE`] in bytes. It has one line per node.
const MAX_FILE_BYTES: u64 = 64 * 1024;
/// The entry in [`FILE`] for the token list. A node's entry is its name prefixed with [`NODE_ENTRY_PREFIX`].
const TOKENS_ENTRY: &str = "tokens";
const NODE_ENTRY_PREFIX: &str = "nodes/";
/// The entry for the CA bundle and the keyring.
const TRUST_ENTRY: &str = "trust";
const BALANCER_ENTRY: &str = "load-balancer";
/// The time allowed for a reimported certificate to reach the load balancer. AWS does not report when it has.
const BALANCER_PROPAGATION: Duration = Duration::from_secs(180);

/// The undelivered items, as parameter paths relative to the cluster's prefix.
#[derive(Debug, Default, PartialEq, Eq)]
struct PendingItems {
    entries: BTreeSet<String>,
}

/// Delivers a change of tokens or certificates to an AWS cluster.
pub(crate) struct CredentialDelivery<'a> {
    command: AwsCommand<'a>,
    connected: AwsConnection,
}

impl PendingItems {
    fn file(dir: &ClusterDir) -> PathBuf {
        dir.root().join(FILE)
    }

    fn load(dir: &ClusterDir) -> Result<Self, CommandError> {
        let bytes = read_bounded(&Self::file(dir), MAX_FILE_BYTES)?.unwrap_or_default();
        Ok(Self { entries: String::from_utf8_lossy(&bytes).lines().map(str::to_owned).collect() })
    }

    fn save(&self, dir: &ClusterDir) -> Result<(), CommandError> {
        let text: String = self.entries.iter().map(|line| format!("{line}\n")).collect();
        write_private(&Self::file(dir), text.as_bytes()).map_err(|error| crate::state::Error::from(error).into())
    }

    fn add(&mut self, changed: &AffectedCredentials) {
        match changed {
            AffectedCredentials::Tokens => self.entries.extend([TOKENS_ENTRY.to_owned()]),
            AffectedCredentials::Trust => self.entries.extend([TRUST_ENTRY.to_owned()]),
            AffectedCredentials::Balancer => self.entries.extend([BALANCER_ENTRY.to_owned()]),
            AffectedCredentials::Several(all) => all.iter().for_each(|item| self.add(item)),
            AffectedCredentials::Certificates(nodes) => {
                self.entries.extend(nodes.iter().map(|node| format!("{NODE_ENTRY_PREFIX}{node}")));
            }
        }
    }

    /// Forgets the nodes that were removed before their delivery, whose certificates no longer exist.
    fn drop_retired_nodes(&mut self, dir: &ClusterDir, network: &Network) {
        for node in self.nodes() {
            let is_member = network.nodes().iter().any(|member| member.name == node);
            if !is_member && !secrets::node_files(dir, &node).key.exists() {
                self.entries.remove(&format!("{NODE_ENTRY_PREFIX}{node}"));
            }
        }
    }

    /// Returns the parameter paths, relative to the cluster's prefix.
    fn parameters(&self) -> Vec<String> {
        let paths_of = |entry: &String| match entry.as_str() {
            TOKENS_ENTRY => vec![entry.clone()],
            TRUST_ENTRY => vec!["ca.pem".to_owned(), "gossip-keyring".to_owned()],
            // The load balancer's certificate is imported into ACM, and has no parameter.
            BALANCER_ENTRY => Vec::new(),
            node => vec![format!("{node}/certificate.pem"), format!("{node}/key.pem")],
        };
        self.entries.iter().flat_map(paths_of).collect()
    }

    fn nodes(&self) -> Vec<NodeName> {
        self.entries.iter().filter_map(|entry| entry.strip_prefix(NODE_ENTRY_PREFIX)?.parse().ok()).collect()
    }
}

impl<'a> CredentialDelivery<'a> {
    /// Connects to AWS and records `changed` as pending, before the state directory is modified.
    ///
    /// # Errors
    /// AWS is unreachable, or the state directory cannot be written. Nothing was changed.
    pub(crate) async fn begin(command: AwsCommand<'a>, changed: &AffectedCredentials) -> Result<Self, CommandError> {
        let AwsCommand { session, target, transaction } = command;
        let connected = target.connect_without_binary(session).await?;
        transaction.lock_secrets().await?;
        let mut pending = PendingItems::load(&target.dir)?;
        pending.add(changed);
        pending.save(&target.dir)?;
        Ok(Self { command, connected })
    }

    /// Delivers all pending items and returns the running nodes that now use them.
    ///
    /// # Errors
    /// AWS refuses a call, or an instance accepts no commands. `cluster up` resumes the delivery.
    pub(crate) async fn deliver(&self) -> Result<Vec<String>, CommandError> {
        deliver(self.command, &self.connected).await
    }

    /// Fetches the nodes' credential metrics through their instances' agents.
    pub(crate) async fn fetch_metrics(&self) -> Result<NodeMetrics, CommandError> {
        let network = &self.command.target.network;
        let AwsConnection { cloud, desired, .. } = &self.connected;
        let found = InstanceList::find(cloud, network, desired, self.command.session.settings.aws.haste).await;
        Ok(found.map_err(|failure| failure::from_call(&failure, network, DURING_UP))?.fetch_metrics().await)
    }

    /// Gives the load balancer time to show its new certificate.
    pub(crate) async fn await_balancer(&self) {
        self.command.session.ui.note("waiting 3 minutes for the load balancer to show its new certificate");
        RunClock::start(self.command.session.settings.aws.haste).sleep(BALANCER_PROPAGATION).await;
    }
}

/// The work on certificates and tokens that `up` finds.
pub(crate) struct PendingCredentials {
    /// The owners of the certificates to renew.
    renewal: Option<Vec<String>>,
    is_undelivered: bool,
}

impl PendingCredentials {
    /// A dry run on a machine that lacks the CA's key takes the cluster's summary for what `up` will find.
    pub(crate) async fn detect(
        session: &Session,
        target: &AwsTarget,
        connected: &AwsConnection,
        dry_run: bool,
    ) -> Self {
        let certificates = CertificatePlan::of_network(&target.network);
        let now = secrets::now_seconds();
        if !dry_run || !target.is_recorded() || material::has_ca_key(&target.dir) {
            let renewal = renewal::find_due(&target.dir, certificates, now).map(|due| due.owners());
            return Self { renewal, is_undelivered: Unfinished::load(&target.dir).has_undelivered_credentials() };
        }

        let summary = ClusterSummary::read(session, target, connected).await.unwrap_or_default();
        let days = |network: &Network| network.draft().certificate_days.unwrap_or(u16::MAX);
        let is_shortened = target.saved_network().is_ok_and(|saved| days(&target.network) < days(&saved));
        let is_due = is_shortened || summary.renewal_after.is_some_and(|due_after| due_after < now);
        Self { renewal: is_due.then(|| certificates.owners()), is_undelivered: summary.has_undelivered_credentials }
    }

    pub(crate) const fn is_renewal_due(&self) -> bool {
        self.renewal.is_some()
    }

    pub(crate) fn add_to(&self, plan: &mut ClusterPlan) {
        self.renewal.iter().for_each(|owners| plan.add_renewal(owners));
        if self.is_undelivered {
            plan.add(Change::new(Subject::Secrets, Action::Finish, "the delivery of changed tokens and certificates"));
        }
    }
}

/// Renews the certificates if they are due. `cluster up` does this first, because a new instance cannot start with an
/// expired one. A failed delivery is no error: an instance may need repair, so `up` tries again at its end.
///
/// # Errors
/// The state directory cannot be written.
pub(crate) async fn renew_due(command: AwsCommand<'_>, connected: &AwsConnection) -> Result<(), CommandError> {
    let AwsCommand { session, target, transaction } = command;
    let plan = CertificatePlan::of_network(&target.network);
    let Some(plan) = renewal::find_due(&target.dir, plan, secrets::now_seconds()) else { return Ok(()) };

    transaction.lock_secrets().await?;
    let mut pending = PendingItems::load(&target.dir)?;
    let no_other_credentials = &[];
    pending.add(&AffectedCredentials::of_plan(&plan, no_other_credentials));
    pending.save(&target.dir)?;
    secrets::renew_planned(&target.dir, &plan)?;
    session.ui.note(format!("renewed the certificates of {}", plan.owners().join(", ")));
    if let Err(error) = Box::pin(deliver(command, connected)).await {
        session.ui.note(format!("the certificates will be delivered at the end: {}", error.message()));
    }
    Ok(())
}

/// Resumes a delivery that an earlier command left unfinished.
///
/// # Errors
/// See [`CredentialDelivery::deliver`].
pub(crate) async fn resume_pending(command: AwsCommand<'_>, connected: &AwsConnection) -> Result<(), CommandError> {
    if !Unfinished::load(&command.target.dir).has_undelivered_credentials() {
        return Ok(());
    }
    let nodes = deliver(command, connected).await?;
    command.session.ui.note(format!("delivered the changed tokens and certificates to {} running nodes", nodes.len()));
    Ok(())
}

/// Adds or removes the mark in the token list that makes the instances' ring start closed, before `up` creates them.
pub(crate) async fn deliver_closed_start_mark(
    command: AwsCommand<'_>,
    connected: &AwsConnection,
    is_wanted: bool,
    has_parameters: bool,
) -> Result<(), CommandError> {
    let AwsCommand { target, transaction, .. } = command;
    if !is_wanted && !secrets::has_closed_start_mark(&target.dir) {
        return Ok(());
    }
    if !has_parameters {
        secrets::set_closed_start_mark(&target.dir, is_wanted)?;
        return transaction.checkpoint().await;
    }

    // `resume_pending` ends the delivery once the instances run.
    transaction.lock_secrets().await?;
    let mut pending = PendingItems::load(&target.dir)?;
    pending.add(&AffectedCredentials::Tokens);
    pending.save(&target.dir)?;
    secrets::set_closed_start_mark(&target.dir, is_wanted)?;
    transaction.checkpoint().await?;

    let name = target.network.parameter(TOKENS_ENTRY);
    let renew = async || connected.cloud.renew_parameter(&name, TOKENS_ENTRY).await;
    connected
        .cloud
        .clients()
        .retry_change(renew)
        .await
        .map(drop)
        .map_err(|error| failure::from_call(&error, &target.network, DURING_UP))
}

/// Writes the pending items to AWS and makes the instances reload them. Returns the running nodes that have done so.
async fn deliver(command: AwsCommand<'_>, connected: &AwsConnection) -> Result<Vec<String>, CommandError> {
    let AwsCommand { session, target, transaction } = command;
    transaction.checkpoint().await?;
    let network = &target.network;
    let mut pending = PendingItems::load(&target.dir)?;
    pending.drop_retired_nodes(&target.dir, network);
    let failed = |failure: CloudFailure| failure::from_call(&failure, network, DURING_UP);

    for path in pending.parameters() {
        let renew = async || connected.cloud.renew_parameter(&network.parameter(&path), &path).await;
        connected.cloud.clients().retry_change(renew).await.map_err(failed)?;
    }

    // A failed import of the load balancer's certificate is reported last, so that the nodes still learn of a revoked
    // token.
    let mut reimported = Ok(());
    if pending.entries.contains(BALANCER_ENTRY) {
        // A reimport writes the tags again, and a certificate with the other engine's tag would block every plan.
        let has_terraform = target.pinned.as_ref().is_some_and(|location| location.engine == AwsEngine::Terraform);
        let desired = with_manager_tag(if has_terraform { TERRAFORM } else { KVCTL }, &connected.desired);
        let reimport = async || connected.cloud.reimport_certificate(&desired).await;
        reimported = connected.cloud.clients().retry_change(reimport).await.map(drop);
    }

    let time_scale = session.settings.aws.haste;
    let instances =
        InstanceList::find(&connected.cloud, network, &connected.desired, time_scale).await.map_err(failed)?;
    let running = reload_instances(&instances, &pending).await?;

    // Everything is delivered now, except a failed reimport. That stays pending for the next delivery.
    pending.entries.retain(|entry| entry == BALANCER_ENTRY && reimported.is_err());
    pending.save(&target.dir)?;
    reimported.map_err(failed)?;
    Ok(running)
}

/// Makes the instances reload the pending items, and returns the running nodes. Fails if an instance was missed.
async fn reload_instances(instances: &InstanceList<'_>, pending: &PendingItems) -> Result<Vec<String>, CommandError> {
    let nodes = pending.nodes();
    let mut reloads = Vec::new();
    // A reload of the trust files includes every node's certificate.
    if pending.entries.contains(TRUST_ENTRY) {
        reloads.extend(instances.take_up_trust().await);
    } else if !nodes.is_empty() {
        reloads.extend(instances.take_up_certificates(&nodes).await);
    }
    if pending.entries.contains(TOKENS_ENTRY) {
        reloads.extend(instances.take_up_tokens().await);
    }

    let mut running = BTreeSet::new();
    let mut missed = Vec::new();
    for (node, outcome) in reloads {
        match outcome {
            ReloadOutcome::Runs => running.extend([node.to_string()]),
            // A stopped node reads the parameters when it starts.
            ReloadOutcome::Later => {}
            ReloadOutcome::Missed(error) => missed.push((node, error)),
        }
    }

    if !missed.is_empty() {
        let hint =
            "the change is saved here and in AWS, but has not reached these instances; to deliver it: kvctl cluster up";
        return Err(failure::from_unresponsive(Exit::Partial, &missed).hint(hint));
    }

    Ok(running.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retired_node_does_not_block_later_deliveries() {
        let temporary = tempfile::tempdir().expect("a directory");
        let dir = ClusterDir::new(temporary.path(), &"kvstore-dev".parse().expect("a name"));
        let mut pending = PendingItems { entries: ["nodes/a1", "nodes/d1", "tokens"].map(str::to_owned).into() };
        pending.drop_retired_nodes(&dir, &Network::parse(Default::default()).expect("the default"));
        assert_eq!(pending.parameters(), ["nodes/a1/certificate.pem", "nodes/a1/key.pem", "tokens"]);
    }

    #[test]
    fn pending_items_survive_save_and_load() {
        let temporary = tempfile::tempdir().expect("a folder");
        let dir = ClusterDir::new(temporary.path(), &"kvstore-dev".parse().expect("a name"));
        ClusterDir::ensure_dir(dir.root()).expect("made");
        let mut pending = PendingItems::load(&dir).expect("nothing there");
        assert_eq!(pending, PendingItems::default());
        pending.add(&AffectedCredentials::Certificates(vec!["b1".parse().expect("a name")]));
        pending.add(&AffectedCredentials::Tokens);
        pending.save(&dir).expect("written");
        let pending = PendingItems::load(&dir).expect("readable");
        assert_eq!(pending.parameters(), ["nodes/b1/certificate.pem", "nodes/b1/key.pem", "tokens"]);
        assert_eq!(pending.nodes().iter().map(NodeName::as_str).collect::<Vec<_>>(), ["b1"]);
    }
}
