//! Replaces the cluster's CA or its gossip key, while it serves.
//!
//! Both follow the same order: trust the new one, use it, distrust the old one. Every step is delivered and confirmed
//! before the next. A run first delivers what it finds in the state directory, which resumes an interrupted one.

use serde_json::json;

use super::confirmation;
use crate::cluster::dispatch::{ClusterHandle, CredentialChange, SyncedCluster, Target};
use crate::error::CommandError;
use crate::lifecycle::options::AffectedCredentials;
use crate::session::Session;
use crate::state::rotation::{self, CaPhase};
use crate::state::{renewal, secrets};

const FINISH: &str = "kvctl certs rotate-ca --finish";

/// One run of a rotation command.
struct Rotation<'a> {
    session: &'a Session,
    cluster: &'a SyncedCluster<'a>,
    /// The command that resumes the run.
    resume: &'static str,
}

pub(crate) async fn rotate_keyring(session: &Session, target: &Target, dry_run: bool) -> Result<(), CommandError> {
    let cluster = &ClusterHandle::find(session, target)?;
    let resume = "kvctl certs rotate-keyring";
    cluster
        .with_sync(session, async |cluster| Rotation { session, cluster, resume }.rotate_keyring(dry_run).await)
        .await
}

/// Begins or resumes the replacement of the CA. `finish` completes one that has paused for clients to get the new CA.
pub(crate) async fn rotate_ca(
    session: &Session,
    target: &Target,
    finish: bool,
    dry_run: bool,
) -> Result<(), CommandError> {
    let cluster = &ClusterHandle::find(session, target)?;
    let resume = if finish { FINISH } else { "kvctl certs rotate-ca" };
    cluster
        .with_sync(session, async |cluster| Rotation { session, cluster, resume }.rotate_ca(finish, dry_run).await)
        .await
}

impl Rotation<'_> {
    /// Changes the state directory with `write`, and waits until the change is in force on every running node.
    async fn step(
        &self,
        title: &str,
        affected: &AffectedCredentials,
        write: &dyn Fn() -> Result<(), secrets::Error>,
    ) -> Result<CredentialChange<'_>, CommandError> {
        self.session.ui.note(title);
        let change = self.cluster.begin_change(self.session, affected).await?;
        write()?;
        let delivered = Box::pin(confirmation::deliver_step(self.session, self.cluster, &change)).await;
        delivered
            .map_err(|error| error.hint(format!("the rotation is not finished; to resume it: {}", self.resume)))?;
        Ok(change)
    }

    fn all_certificates(&self) -> AffectedCredentials {
        AffectedCredentials::of_plan(&self.cluster.certificate_plan(), &[AffectedCredentials::Trust])
    }

    /// Delivers the current files and has every node confirm them. Certificates that are due are renewed first, because
    /// an expired one would block every step.
    async fn check_nodes(&self) -> Result<(), CommandError> {
        let dir = self.cluster.dir();
        match renewal::find_due(dir, self.cluster.certificate_plan(), secrets::now_seconds()) {
            Some(due) => {
                self.step("renewing the certificates", &self.all_certificates(), &|| secrets::renew_planned(dir, &due))
                    .await?
            }
            None => {
                let change_nothing = || Ok(());
                self.step("checking the nodes' credentials", &AffectedCredentials::Trust, &change_nothing).await?
            }
        };
        Ok(())
    }

    async fn rotate_keyring(&self, dry_run: bool) -> Result<(), CommandError> {
        let dir = self.cluster.dir();
        let _lock = dir.lock()?;
        let keyrings = rotation::plan_keyrings(dir)?;
        if dry_run {
            return self.session.ui.line("would add a gossip key, switch to it, and remove all others");
        }
        self.check_nodes().await?;
        let step_titles = ["adding the new key", "switching to the new key", "removing the old key"];
        for (title, keyring) in step_titles.iter().zip(keyrings) {
            self.step(title, &AffectedCredentials::Trust, &|| rotation::write_keyring(dir, &keyring)).await?;
        }
        if self.session.is_machine_readable() {
            return self.session.ui.json(&json!({ "finished": true }));
        }
        self.session.ui.outcome("The gossip key is replaced. Peer connections made with the old key alone are closed.")
    }

    /// Makes the nodes trust a new CA, and pauses until the clients have it too. With `finish`, it proceeds to reissue
    /// the certificates and remove the old CA.
    async fn rotate_ca(&self, finish: bool, dry_run: bool) -> Result<(), CommandError> {
        let dir = self.cluster.dir();
        let _lock = dir.lock()?;
        let phase = rotation::ca_phase(dir)?;
        let is_expired = secrets::read_certificate(&rotation::issuer_file(dir))
            .is_some_and(|ca| ca.not_after < secrets::now_seconds());
        if finish && phase == CaPhase::Idle {
            return Err(
                CommandError::usage("no CA rotation is in progress").hint("to begin one: kvctl certs rotate-ca")
            );
        }

        let must_add_new_ca = matches!(phase, CaPhase::Idle | CaPhase::Trusting);
        // No client can connect under an expired CA, so there is nothing to wait for.
        let pauses_for_clients = must_add_new_ca && !finish && !is_expired;
        if dry_run {
            return self.session.ui.line(match pauses_for_clients {
                true => "would have every node trust a new CA as well, and stop until the clients have the new bundle",
                false => "would issue all certificates from the new CA, and remove the old CA",
            });
        }

        if is_expired {
            self.add_ca_after_expiry().await?;
        } else if must_add_new_ca {
            self.check_nodes().await?;
            self.step("adding the new CA to the bundle", &AffectedCredentials::Trust, &|| rotation::trust_new_ca(dir))
                .await?;
        }

        let finishes_now = !pauses_for_clients;
        if finishes_now {
            self.switch_ca(phase).await?;
        }
        self.report_ca(finishes_now)
    }

    /// Adds a new CA to the bundle in the state directory only. `switch_ca` delivers it to the nodes.
    async fn add_ca_after_expiry(&self) -> Result<(), CommandError> {
        self.session.ui.note("the CA has expired, so it is replaced without a pause");
        // `begin_change` is called for the lock that it takes in AWS.
        self.cluster.begin_change(self.session, &AffectedCredentials::Trust).await?;
        rotation::trust_new_ca(self.cluster.dir())?;
        Ok(())
    }

    /// Reissues all certificates from the new CA, then distrusts the old one. `phase` is where this run began.
    async fn switch_ca(&self, phase: CaPhase) -> Result<(), CommandError> {
        let dir = self.cluster.dir();
        let plan = self.cluster.certificate_plan();
        let is_already_reissued = phase == CaPhase::Retiring;
        if !is_already_reissued {
            let reissue = || rotation::sign_with_new_ca(dir).and_then(|()| secrets::renew_planned(dir, &plan));
            let change = self.step("issuing certificates from the new CA", &self.all_certificates(), &reissue).await?;
            if plan.balancer.is_some() {
                change.await_balancer().await;
            }
        }
        self.step("removing the old CA", &AffectedCredentials::Trust, &|| rotation::distrust_old_ca(dir)).await?;
        Ok(rotation::end_ca_rotation(dir)?)
    }

    fn report_ca(&self, is_finished: bool) -> Result<(), CommandError> {
        let file = secrets::ca_file(self.cluster.dir()).display().to_string();
        if self.session.is_machine_readable() {
            return self.session.ui.json(&json!({ "finished": is_finished, "ca_file": file }));
        }
        self.session.ui.advise(match is_finished {
            true => format!(
                "The CA is replaced, and the nodes close all connections made with old certificates.\n\
                 Give every client this file, so that it no longer trusts the old CA: {file}"
            ),
            false => format!(
                "The rotation stops here, because clients need the new bundle. The old CA is still trusted.\n  \
                 1. Give every client, including Prometheus and other kvctl contexts, this file: {file}\n  \
                 2. Then run: {FINISH}"
            ),
        })
    }
}
