//! The credential reports of this node and its peers, and this node's as Prometheus samples.
//!
//! `server::reload` supplies the own report. kvctl reads the samples to learn when a change is in force.

use std::collections::BTreeMap;
use std::time::Instant;

use kvnode_api::credentials::CredentialReport;
use parking_lot::Mutex;
use protocol::id::NodeId;

use crate::metrics::MetricSample;
use crate::peer::client::PeerPool;
use crate::peer::handshake::LocalIdentity;
use crate::runtime::clock;

pub(in crate::node) struct CredentialReports {
    /// This node's report, and when its fingerprints last changed.
    own: Mutex<(CredentialReport, Instant)>,
    /// Each peer's last report, and when it arrived.
    pub(super) peers: Mutex<BTreeMap<NodeId, (CredentialReport, Instant)>>,
}

impl CredentialReports {
    pub(super) fn new() -> Self {
        Self { own: Mutex::new((CredentialReport::default(), clock::monotonic_now())), peers: Mutex::default() }
    }

    pub(in crate::node) fn set_own(&self, report: CredentialReport) {
        let mut own = self.own.lock();
        let changed_at = if own.0.fingerprints == report.fingerprints { own.1 } else { clock::monotonic_now() };
        *own = (report, changed_at);
    }

    pub(super) fn own(&self, local: &LocalIdentity) -> CredentialReport {
        let (report, changed_at) = self.own.lock().clone();
        let refused =
            local.trust().into_iter().flat_map(|trust| trust.peers_without_common_key(clock::monotonic_now()));
        let peers_without_common_key = refused.map(|id| id.to_string()).collect();
        CredentialReport { unchanged_seconds: changed_at.elapsed().as_secs(), peers_without_common_key, ..report }
    }

    /// Returns all reports by node id. The time since a peer's report arrived is added to its `unchanged_seconds`.
    pub(super) fn all(&self, local: &LocalIdentity, tokens: CredentialReport) -> BTreeMap<String, CredentialReport> {
        let CredentialReport { token_expiries, declared_tokens, token_registry_bytes, .. } = tokens;
        let own = CredentialReport { token_expiries, declared_tokens, token_registry_bytes, ..self.own(local) };
        let mut reports = BTreeMap::new();
        for (peer, (report, received_at)) in &*self.peers.lock() {
            let unchanged_seconds = report.unchanged_seconds.saturating_add(received_at.elapsed().as_secs());
            reports.insert(peer.to_string(), CredentialReport { unchanged_seconds, ..report.clone() });
        }
        reports.insert(local.identity().id.to_string(), own);
        reports
    }

    #[expect(clippy::cast_precision_loss, reason = "seconds and connections are far below 2^53")]
    pub(super) fn samples(&self, peers: &PeerPool) -> Vec<MetricSample> {
        let own = self.own.lock();
        let (report, _) = &*own;
        let mut samples = Vec::new();
        for (file, fingerprint) in &report.fingerprints {
            let loaded = MetricSample::gauge("credentials_loaded", "1 for each credential in force", 1.0);
            samples.push(loaded.with("file", file).with("fingerprint", fingerprint));
        }
        for file in report.refused.keys() {
            let help = "1 for each credential whose current files were refused";
            samples.push(MetricSample::gauge("credentials_refused", help, 1.0).with("file", file));
        }
        for (file, validity) in &report.validities {
            let help = "When each certificate in force expires, in seconds since 1970";
            samples.push(
                MetricSample::gauge("credentials_expiry_seconds", help, validity.not_after as f64).with("file", file),
            );
        }
        // Counted after the fingerprints were read, so that new fingerprints never come with an older count.
        let help = "Peer connections that predate the credentials in force";
        let count = peers.outdated_connections();
        samples.push(MetricSample::gauge("credentials_outdated_connections", help, count as f64));
        samples
    }
}
