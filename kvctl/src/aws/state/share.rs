//! `kvctl cluster share`: stores a cluster's secrets in AWS, fetches them, or deletes them there.
//!
//! Sharing again replaces the data key, and moves the secrets that an earlier release shared out of Parameter Store.

use infra::provider::FailureClass;

use super::cache::{self, CachedVersions};
use super::pull::SecretUse;
use super::remote::{LockStatus, RemoteState};
use crate::aws::account::connection::resolve;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::options::ShareOptions;
use crate::lifecycle::request::ClusterRequest;
use crate::session::Session;

pub(crate) async fn run(
    session: &Session,
    request: &ClusterRequest,
    options: &ShareOptions,
) -> Result<Exit, CommandError> {
    let target = resolve(session, request)?;
    let mut remote = RemoteState::connect(session, &target).await?;
    let _locks = (cache::lock_cache(&target.dir)?, target.dir.lock()?);
    remote.load().await?;

    // These few calls finish even after a signal, so that the lock is released.
    let _abort_postponed = session.interruption.postpone_abort();
    let outcome = match options {
        ShareOptions { fetch: true, .. } => Box::pin(fetch(&mut remote)).await,
        ShareOptions { stop: true, .. } => Box::pin(stop(&mut remote)).await,
        _ => Box::pin(share(&mut remote, options.kms_key.clone())).await,
    };
    if remote.status == LockStatus::Held {
        remote.unlock().await;
    }

    let text = outcome?;
    let name = target.name.as_str();
    let path = if remote.parameter_store_copy.is_some() { target.network.shared_path() } else { remote.store.url() };
    match session.is_machine_readable() {
        true => session.ui.json(&serde_json::json!({ "cluster": name, "path": path, "shared": !options.stop }))?,
        false => session.ui.outcome(text)?,
    }
    Ok(Exit::Ok)
}

/// Shares the secrets after a prompt, and returns the message for the operator.
async fn share(remote: &mut RemoteState, kms_key: Option<String>) -> Result<String, CommandError> {
    remote.refuse_locked(&remote.record)?;
    remote.pull(SecretUse::All).await?;
    remote.require_all_secrets()?;
    let name = remote.target.name.to_string();
    let what = format!("This gives the CA key and the admin token to anyone who can read the secrets {name}.shared/*");
    remote.session.ui.confirm(&what, &name)?;

    remote.share(kms_key).await?.map_err(|failure| remote.call_error(&failure))?;
    Ok(format!(
        "{name} is shared in {}, with its key in Secrets Manager.\n  policy of the operators' role    kvctl aws policy \
         --shared\n  on a colleague's machine         kvctl cluster share --fetch -f cluster.yaml",
        remote.store.url()
    ))
}

/// Replaces the directory's content, even if it seems current, and selects the cluster's context.
async fn fetch(remote: &mut RemoteState) -> Result<String, CommandError> {
    if remote.record.secrets.is_some() {
        // Without the cached digests, `pull` treats the directory as outdated.
        CachedVersions::update(&remote.target.dir, |cached| (cached.config, cached.secrets) = (None, None))?;
    }
    remote.pull(SecretUse::All).await?;

    let RemoteState { session, target, connected, record, parameter_store_copy, .. } = &*remote;
    let is_shared = record.secrets.is_some() || parameter_store_copy.is_some();
    let saved = match cache::saved_target(session, target)? {
        Some(saved) if is_shared => saved,
        _ => {
            let message = format!("nothing is shared for {} in {}", target.name, target.network.region());
            return Err(CommandError::failed(message)
                .hint("on the machine that created the cluster, run: kvctl cluster share")
                .hint("repairs work without that machine: kvctl cluster up"));
        }
    };

    // Saving the state selects the cluster's context, which `pull` does not do.
    let engine = saved.pinned.as_ref().map(|place| place.engine).unwrap_or_default();
    saved.save_state_before_change(session, &connected.caller, engine)?;
    Ok(format!("This machine can operate {} now.\n  see it    kvctl cluster status", target.name))
}

/// Deletes the shared secrets in AWS, and returns the message for the operator.
async fn stop(remote: &mut RemoteState) -> Result<String, CommandError> {
    remote.refuse_locked(&remote.record)?;
    let name = remote.target.name.to_string();
    // AWS may have the only current copy, so fetch it first. If that fails, continue only if the key is gone.
    if let Err(error) = remote.pull(SecretUse::All).await {
        let Some(shared) = &remote.record.secrets else { return Err(error) };
        let key = Box::pin(remote.clients().read_secret(&shared.key_name)).await;
        let is_key_gone = key.is_err_and(|failure| failure.class == FailureClass::Gone);
        if !is_key_gone {
            return Err(error);
        }
        remote.session.ui.confirm("This gives up the shared secrets, whose key no longer exists", &name)?;
    }
    remote.stop_sharing().await?;
    let root = remote.target.dir.root().display();
    Ok(format!("{name} is no longer shared; keep a copy of {root}. Copies that colleagues have fetched keep working."))
}
