//! The `metrics` token with which Prometheus on the nodes scrapes them.
//!
//! It is a hash of the gossip keyring, which `terraform/nodes/jobs.sh` computes too, so it is stored nowhere else. Both
//! sides derive it during `up`. After a rotation of the keyring, the old token stays valid until the next `up`.

use infra::network::Network;
use kvnode_api::tokens::{Entry, PROMETHEUS_TOKEN, Role, Token};
use sha2::{Digest, Sha256};

use crate::state::ClusterDir;
use crate::state::secrets::{self, Error};

/// Returns the cluster's tokens with this one added, replaced or removed, or `None` if they need no change.
pub(crate) fn updated_list(dir: &ClusterDir, network: &Network) -> Result<Option<Vec<Entry>>, Error> {
    let desired = if network.has_prometheus() { Some(derive(dir)?) } else { None };
    let mut entries = secrets::read_tokens(dir)?;
    if entries.iter().find(|entry| entry.owner() == PROMETHEUS_TOKEN) == desired.as_ref() {
        return Ok(None);
    }
    entries.retain(|entry| entry.owner() != PROMETHEUS_TOKEN);
    entries.extend(desired);
    Ok(Some(entries))
}

/// Derives the token's entry. The keyring's hash takes the place of the random bytes of other tokens.
fn derive(dir: &ClusterDir) -> Result<Entry, Error> {
    let path = dir.keyring_file();
    let keyring = secrets::read_text(&path)?.ok_or(Error::Lost { path })?;
    // The text must match that of `jobs.sh`, whose shell drops trailing line breaks.
    let secret = Sha256::digest(format!("prometheus token\n{}", keyring.trim_end_matches('\n')));
    Ok(Entry {
        role: Role::Metrics,
        name: PROMETHEUS_TOKEN.to_owned(),
        hash: Token::from_random(Role::Metrics, secret.into()).hash(),
    })
}
