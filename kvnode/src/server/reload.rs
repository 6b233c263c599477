//! Loads changed credential files: at once on SIGHUP, and otherwise when two polls in a row find the same contents.
//!
//! The node's certificate with its key and CA, the API certificate, the keyring and the tokens are loaded independently,
//! so that a bad certificate never keeps a revoked token valid. A refused group is reported, and tried at every poll.
//! A file that was overwritten and now lacks its last entry is loaded only after `REWRITE_GRACE`, because its writer
//! may not have finished. A CA bundle that shares no key with the one in force needs SIGHUP, and so do the keyring and
//! the tokens that come with it: each would lock everybody out.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use certificates::lifetime::CertificateFacts;
use kvnode_api::credentials::{
    API_CERTIFICATE, CA, CERTIFICATE, CredentialReport, KEYRING, TOKENS, Validity, fingerprint, token_fingerprint,
};
use kvnode_api::tokens::{self, Tokens};
use tokio::sync::{Notify, oneshot};

use super::{reload_audit, start};
use crate::api::auth::AccessPolicy;
use crate::credentials::api_certificate::ApiIdentity;
use crate::credentials::snapshot::{CredentialSnapshot, FileGroup, FileIdentity, describe_with_source};
use crate::credentials::{CredentialPaths, LoadedCredentials, ca_change, renewal};
use crate::gossip::keyring::Keyring;
use crate::node::gossip::GossipHandle;
use crate::node::node::Node;
use crate::peer::tls::{PeerPemFiles, PeerTls};
use crate::peer::trust::PeerTrust;
use crate::runtime::{clock, expiry};
use config::{Authentication, Config};

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How long an overwritten file that lacks its last entry must stay the same before it counts as complete.
const REWRITE_GRACE: Duration = Duration::from_secs(30);
/// The interval at which a standalone node checks whether its generated certificate is due.
const RENEWAL_INTERVAL_MICROS: u64 = 3_600_000_000;

/// Handles to everything that uses the credentials.
pub(super) struct CredentialUsers {
    pub(super) access: AccessPolicy,
    pub(super) peer_tls: Arc<PeerTls>,
    pub(super) api_tls: Arc<ArcSwap<rustls::ServerConfig>>,
    pub(super) trust: Arc<PeerTrust>,
    pub(super) gossip: GossipHandle,
    pub(super) node: Node,
}

/// The credentials in force, and the means to replace them.
pub(super) struct CredentialReloader {
    config: Config,
    paths: CredentialPaths,
    users: CredentialUsers,
    /// The CA bundle, the node's certificate and its key.
    node: [String; 3],
    api: Option<([String; 2], ApiIdentity)>,
    keyring: String,
    tokens: Tokens,
    token_text: String,
    refused: BTreeMap<String, String>,
    /// The file from which each list was last loaded.
    loaded_files: BTreeMap<&'static str, FileIdentity>,
}

impl CredentialReloader {
    /// Takes over the credentials with which the node started. It then loads all files once, which adds the API
    /// certificate and gives the node its first report on its credentials.
    pub(super) fn new(config: &Config, loaded: &LoadedCredentials, users: CredentialUsers) -> Self {
        let pem = &loaded.pem;
        let mut reloader = Self {
            config: config.clone(),
            paths: loaded.files.clone(),
            users,
            node: [&pem.authority, &pem.certificate, &pem.key].map(|bytes| String::from_utf8_lossy(bytes).into_owned()),
            api: None,
            keyring: loaded.gossip_keys.clone(),
            tokens: loaded.tokens.clone(),
            token_text: String::new(),
            refused: BTreeMap::new(),
            loaded_files: BTreeMap::new(),
        };
        // The files at the start count as intended, as after SIGHUP.
        let is_sighup = true;
        reloader.apply(CredentialSnapshot::read(config, &loaded.files), is_sighup, Duration::ZERO);
        reloader
    }

    /// Polls the files and loads their changes, until the future is dropped.
    pub(super) async fn run(mut self, sighup: Arc<Notify>) {
        let mut previous_snapshot = None;
        let mut is_fully_loaded = false;
        let mut renewal_checked_at = clock::wall_micros();
        let mut changed_at = clock::monotonic_now();

        loop {
            let is_sighup = clock::until(clock::monotonic_now() + POLL_INTERVAL, sighup.notified()).await.is_some();
            // A certificate that the node generated itself is regularly checked for renewal. The interval uses the wall
            // clock, which also advances while the machine is suspended.
            let is_renewal_check_due =
                is_sighup || clock::wall_micros().abs_diff(renewal_checked_at) >= RENEWAL_INTERVAL_MICROS;
            if is_renewal_check_due {
                renewal_checked_at = clock::wall_micros();
            }

            let Some(snapshot) = self.read_files(is_renewal_check_due).await else { continue };

            let is_stable = previous_snapshot.as_ref() == Some(&snapshot);
            if !is_stable {
                is_fully_loaded = false;
                changed_at = clock::monotonic_now();
            }

            if is_sighup || (is_stable && !is_fully_loaded) {
                self.apply(snapshot.clone(), is_sighup, clock::monotonic_now() - changed_at);
                is_fully_loaded = self.refused.is_empty();
            }
            if is_sighup && is_fully_loaded {
                tracing::info!("reloaded certificates and tokens");
            }
            previous_snapshot = Some(snapshot);
        }
    }

    /// Reads on a thread of its own, so that a hanging file system delays neither requests nor the shutdown.
    /// The renewal check runs there too, and may replace a certificate that the node generated itself. Returns `None`
    /// if the thread fails.
    async fn read_files(&self, is_renewal_check_due: bool) -> Option<CredentialSnapshot> {
        let config = self.config.clone();
        let paths = self.paths.clone();
        let (done, snapshot) = oneshot::channel();
        let read = move || {
            if is_renewal_check_due {
                renewal::renew_generated(&config);
            }
            drop(done.send(CredentialSnapshot::read(&config, &paths)));
        };
        if let Err(error) = std::thread::Builder::new().name("credentials".to_owned()).spawn(read) {
            tracing::warn!(%error, "cannot start a thread to read the credential files; retrying");
        }
        snapshot.await.ok()
    }

    /// Loads each group of files, and reports which were refused. The files have been unchanged for `stable_for`.
    fn apply(&mut self, mut snapshot: CredentialSnapshot, is_sighup: bool, stable_for: Duration) {
        // A file that was edited in place, and not replaced by a rename, may still be incomplete for `REWRITE_GRACE`.
        let is_in_grace_period = !is_sighup && stable_for < REWRITE_GRACE;
        let file_identities = &snapshot.lists;
        let is_same_file = |group: &str| file_identities.get(group) == self.loaded_files.get(group);
        let ca_just_overwritten = is_in_grace_period && is_same_file(CERTIFICATE);
        let keyring_just_overwritten = is_in_grace_period && is_same_file(KEYRING);
        let tokens_just_overwritten = is_in_grace_period && is_same_file(TOKENS);
        if !is_sighup {
            self.refuse_unrelated(&mut snapshot);
        }

        let outcomes = [
            (CERTIFICATE, self.load_node_certificate(snapshot.node, ca_just_overwritten)),
            (API_CERTIFICATE, snapshot.api.map_or(Ok(()), |files| self.load_api_certificate(files))),
            (KEYRING, self.load_keyring(snapshot.keyring, keyring_just_overwritten)),
            (TOKENS, snapshot.tokens.map_or(Ok(()), |file| self.load_tokens(file, is_sighup, tokens_just_overwritten))),
        ];

        self.record_refusals(outcomes, is_sighup);

        // The identities of the accepted files let the next call distinguish an edit in place from a rename.
        for (group, file_identity) in snapshot.lists {
            if !self.refused.contains_key(group) {
                self.loaded_files.insert(group, file_identity);
            }
        }

        let report = self.report();
        expiry::set_certificate_expiry(report.validities.get(CERTIFICATE).map_or(0, |it| it.not_after));
        self.users.node.set_credentials(report);
    }

    /// Remembers which groups were refused. A refusal is logged when it begins and on SIGHUP, not at every poll.
    fn record_refusals(&mut self, outcomes: [(&str, Result<(), String>); 4], is_sighup: bool) {
        let refused_before = std::mem::take(&mut self.refused);
        for (name, outcome) in outcomes {
            let Err(reason) = outcome else { continue };
            if is_sighup || !refused_before.contains_key(name) {
                reload_audit::log_refusal(&reason);
            }
            self.refused.insert(name.to_owned(), reason);
        }
    }

    /// Replaces files in `snapshot` with errors if both its CA and its certificate are unrelated to the CA in force.
    /// The keyring and the tokens are spared if they share an entry with those in force, so that a revocation still
    /// takes effect.
    fn refuse_unrelated(&self, snapshot: &mut CredentialSnapshot) {
        let Ok([ca, certificate, _]) = &snapshot.node else { return };
        let [ca_in_force, ..] = &self.node;
        let now_seconds = (clock::wall_micros() / 1_000_000).cast_signed();
        // A file without any certificate is refused later, with a more precise error.
        let has_unrelated_ca =
            CertificateFacts::first(ca).is_some() && ca_change::is_unrelated(ca_in_force, ca, now_seconds);
        if !has_unrelated_ca {
            return;
        }
        let is_signed_by_ca_in_force =
            certificates::check_client(ca_in_force.as_bytes(), certificate.as_bytes()).is_ok();
        if is_signed_by_ca_in_force {
            return;
        }

        let refusal = |path: &Path, problem: &str| {
            unusable(
                path,
                &format!("{problem}; restore the files, or if that is intended, send SIGHUP or restart the node"),
            )
        };
        let files = &self.paths.credentials;
        snapshot.node = Err(refusal(&files.ca_file, "it has no CA in common with the one in force"));

        if let Ok([text]) = &snapshot.keyring
            && Keyring::parse(text).is_ok_and(|new| !self.shares_key_with(&new))
        {
            snapshot.keyring = Err(refusal(&files.gossip_key_file, "it came with an unrelated CA"));
        }

        let is_known = |new: &tokens::Entry| self.tokens.entries().iter().any(|old| old.hash == new.hash);
        if let Some(Ok([text])) = &snapshot.tokens
            && Tokens::parse(text).is_ok_and(|new| !new.entries().iter().any(is_known))
        {
            snapshot.tokens = Some(Err(refusal(&self.paths.tokens, "it came with an unrelated CA")));
        }
    }

    fn shares_key_with(&self, keyring: &Keyring) -> bool {
        let in_force = self.users.trust.keyring();
        keyring.ids().any(|id| in_force.ids().any(|old| old == id))
    }

    /// Checks a changed CA bundle, certificate and key, and puts them in force. A bundle that `was_just_overwritten`
    /// (within `REWRITE_GRACE`, and without SIGHUP) is refused if it is only the beginning of the old one.
    fn load_node_certificate(&mut self, files: FileGroup<3>, was_just_overwritten: bool) -> Result<(), String> {
        let files = files?;
        if files == self.node {
            return Ok(());
        }

        let pem = to_pem(&files);
        let path = &self.paths.credentials.cert_file;
        let api_tls =
            build_api_tls(&files, self.api.as_ref().map(|(_, api)| api)).map_err(|why| unusable(path, &why))?;
        let refuse = |error: &dyn std::error::Error| unusable(path, &describe_with_source(error));
        // This only validates the files. Nothing is replaced until all checks have passed.
        PeerTls::new(&self.config.name, &pem).map_err(|error| refuse(&error))?;
        // A node without peers needs no client certificate.
        if self.users.node.has_connected_peer() {
            certificates::check_client(&pem.authority, &pem.certificate).map_err(|error| refuse(&error))?;
        }

        let [ca, certificate, _] = &files;
        let [old_ca, old_certificate, _] = &self.node;
        if was_just_overwritten && lacks_end(ca, old_ca) {
            return Err(unfinished_file_message(&self.paths.credentials.ca_file));
        }

        self.users.peer_tls.reload(&pem).map_err(|error| refuse(&error))?;
        if certificate != old_certificate {
            self.users.api_tls.store(api_tls);
            reload_audit::log_certificate("certificate-change", certificate);
        }

        if ca != old_ca {
            let is_still_trusted = |old: CertificateFacts| CertificateFacts::all(ca).any(|new| new.has_key_of(&old));
            if !CertificateFacts::all(old_ca).all(is_still_trusted) {
                // Open API connections may have been made under the CA that was removed.
                self.users.access.end_connections();
            }
            reload_audit::log_change("ca-change", &format!("trusted CAs: {}", CertificateFacts::all(ca).count()));
        }

        self.node = files;
        Ok(())
    }

    /// Checks a changed certificate and key for the API port, and puts them in force. Does nothing if no separate API
    /// certificate is configured.
    fn load_api_certificate(&mut self, files: FileGroup<2>) -> Result<(), String> {
        let files = files?;
        if self.api.as_ref().is_some_and(|(in_force, _)| *in_force == files) {
            return Ok(());
        }
        let Some(paths) = &self.config.api_certificate else { return Ok(()) };

        let identity = ApiIdentity::parse(&files).map_err(|why| unusable(&paths.cert_file, &why))?;
        // Only a replacement must be valid now, because at startup there is no earlier certificate to keep.
        let is_replacement = self.api.is_some();
        if is_replacement && !identity.is_valid_now() {
            return Err(unusable(&paths.cert_file, "it has expired or is not valid yet"));
        }

        self.users.api_tls.store(build_api_tls(&self.node, Some(&identity))?);
        if is_replacement {
            let [certificate, _key] = &files;
            reload_audit::log_certificate("api-certificate-change", certificate);
        }
        self.api = Some((files, identity));
        Ok(())
    }

    /// Checks a changed keyring, puts it in force and renews the peer connections. A file that `was_just_overwritten`
    /// (within `REWRITE_GRACE`, and without SIGHUP) must still have the last key in force.
    fn load_keyring(&mut self, file: FileGroup<1>, was_just_overwritten: bool) -> Result<(), String> {
        let [text] = file?;
        let path = &self.paths.credentials.gossip_key_file;
        if text == self.keyring {
            return Ok(());
        }

        let keyring = Keyring::parse(&text).map_err(|error| unusable(path, &error.to_string()))?;
        let in_force = self.users.trust.keyring();
        // A keyring without a common key would cut this node off from its peers. It is accepted only if none is
        // connected anyway.
        if !self.shares_key_with(&keyring) && self.users.node.has_connected_peer() {
            return Err(unusable(
                path,
                "it has no key in common with the keyring in force; add the new key first, or restart the node",
            ));
        }

        let keeps_last_key = in_force.ids().last().is_none_or(|last| keyring.ids().any(|id| id == last));
        if was_just_overwritten && !keeps_last_key {
            return Err(unfinished_file_message(path));
        }

        let ids: Vec<String> = keyring.ids().map(|id| id.to_string()).collect();
        self.users.gossip.set_keyring(keyring.clone());
        self.users.trust.set_keyring(keyring);
        self.users.peer_tls.renew_connections();
        reload_audit::log_change("keyring-change", &format!("key ids: {}", ids.join(", ")));
        self.keyring = text;
        Ok(())
    }

    /// Puts changed tokens in force, unless the file looks unfinished. A file that `was_just_overwritten` (within
    /// `REWRITE_GRACE`, and without SIGHUP) must still have the last token in force.
    fn load_tokens(&mut self, file: FileGroup<1>, is_sighup: bool, was_just_overwritten: bool) -> Result<(), String> {
        let [text] = file?;
        let path = &self.paths.tokens;
        let new = Tokens::parse(&text).map_err(|error| unusable(path, &error.to_string()))?;

        if new != self.tokens {
            let is_empty_or_cut = new.entries().is_empty() || is_cut_mid_line(&text, &self.token_text);
            if is_empty_or_cut && !is_sighup {
                return Err(unusable(
                    path,
                    "it has no token or ends in the middle of a line; if that is intended, send SIGHUP",
                ));
            }

            let is_still_listed = |old: &tokens::Entry| new.entries().iter().any(|entry| entry.owner() == old.owner());
            let keeps_last_token = self.tokens.entries().last().is_none_or(is_still_listed);
            if was_just_overwritten && !keeps_last_token {
                return Err(unfinished_file_message(path));
            }

            let [before, after] = self.users.node.set_token_file(&new);
            reload_audit::log_tokens(before.all(), after.all());
            self.users.access.log_expiries();
        }

        self.tokens = new;
        self.token_text = text;
        Ok(())
    }

    /// Describes the credentials in force and the refused files, for the node's health report and metrics.
    fn report(&self) -> CredentialReport {
        let [ca, certificate, _] = &self.node;
        let api_certificate = self.api.as_ref().map(|([certificate, _], _)| certificate.as_str());
        let chain: Vec<_> = CertificateFacts::all(certificate).collect();
        // The bundle may hold several CAs. The report describes the longest-lived one that issued this node's chain.
        let issuers = CertificateFacts::all(ca).filter(|ca| chain.iter().any(|link| link.names_issuer(ca)));
        let issuer = issuers.max_by_key(|ca| ca.not_after);

        let trusts_newer_ca =
            issuer.as_ref().is_some_and(|own| CertificateFacts::all(ca).any(|other| other.not_after > own.not_after));
        // An intermediate certificate may expire before the node's own.
        let first_to_expire = chain.into_iter().min_by_key(|link| link.not_after);
        let api_leaf = api_certificate.and_then(CertificateFacts::first);
        let mut validities = BTreeMap::new();
        for (name, facts) in [(CA, issuer), (CERTIFICATE, first_to_expire), (API_CERTIFICATE, api_leaf)] {
            if let Some(facts) = facts {
                validities
                    .insert(name.to_owned(), Validity { not_before: facts.not_before, not_after: facts.not_after });
            }
        }

        let has_tokens = self.config.authentication == Authentication::Tokens;
        let fingerprints = [
            (CA, Some(fingerprint(ca))),
            (CERTIFICATE, Some(fingerprint(certificate))),
            (API_CERTIFICATE, api_certificate.map(fingerprint)),
            (KEYRING, Some(fingerprint(&self.keyring))),
            (TOKENS, has_tokens.then(|| token_fingerprint(self.tokens.entries()))),
        ];

        CredentialReport {
            fingerprints: fingerprints.into_iter().filter_map(|(name, hash)| Some((name.to_owned(), hash?))).collect(),
            validities,
            trusts_newer_ca,
            refused: self.refused.clone(),
            ..CredentialReport::default()
        }
    }
}

/// Whether `text` is the beginning of `previous`, up to the middle of a line. It may parse, and lack a token's limits.
fn is_cut_mid_line(text: &str, previous: &str) -> bool {
    !text.ends_with('\n') && previous.strip_prefix(text).is_some_and(|rest| !rest.starts_with(['\r', '\n']))
}

fn lacks_end(text: &str, previous: &str) -> bool {
    previous.strip_prefix(text).is_some_and(|rest| !rest.trim().is_empty())
}

fn unfinished_file_message(path: &Path) -> String {
    format!(
        "{} has lost its last entry, and its writer may not have finished; it is loaded after {} s without a change, \
         or on SIGHUP",
        path.display(),
        REWRITE_GRACE.as_secs()
    )
}

fn to_pem(files: &[String; 3]) -> PeerPemFiles {
    let [authority, certificate, key] = files.clone().map(String::into_bytes);
    PeerPemFiles { authority, certificate, key }
}

fn build_api_tls(node: &[String; 3], api: Option<&ApiIdentity>) -> Result<Arc<rustls::ServerConfig>, String> {
    let mut config = start::api_tls(&to_pem(node)).map_err(|error| describe_with_source(&error))?;
    if let Some(api) = api {
        api.install(&mut config);
    }
    Ok(Arc::new(config))
}

fn unusable(path: &Path, problem: &str) -> String {
    format!("{} is not usable: {problem}", path.display())
}
