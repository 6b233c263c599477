//! Changes the saved contexts under one lock, so that parallel commands lose no change.
//!
//! Clusters of different providers can have the same name, but only one of them has the context of that name. A command
//! on a cluster replaces or removes only that cluster's own context.

use std::fs::{File, OpenOptions, TryLockError};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Duration;

use kvnode_runtime::clock;

use super::{ClusterContext, Contexts, Provider};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::state::{self, ClusterDir};

/// It stays empty, and is never removed. `contexts.json` cannot hold the lock, because each change replaces it.
const LOCK_FILE: &str = ".contexts.lock";
/// A holder only writes a small file, so one that takes longer has been suspended.
const LOCK_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_millis(10);

impl Contexts {
    /// Loads, changes and saves the contexts under the lock. If `change` fails, nothing is saved.
    pub(crate) fn update<T>(
        state_dir: &Path,
        change: impl FnOnce(&mut Self) -> Result<T, CommandError>,
    ) -> Result<T, CommandError> {
        let _lock = lock(state_dir)?;
        let before = Self::load(state_dir)?;

        let mut after = before.clone();
        let result = change(&mut after)?;
        if after != before {
            after.write(state_dir)?;
        }
        Ok(result)
    }

    /// Removes the saved context of a deleted cluster, unless it belongs to another cluster of that name.
    pub(crate) fn delete_own(state_dir: &Path, name: &str, provider: &str) -> Result<(), CommandError> {
        Self::update(state_dir, |contexts| {
            if contexts.has_own(name, provider) {
                contexts.remove(name);
            }
            Ok(())
        })
    }

    /// Adds or replaces a cluster's context, and refuses to replace another cluster's.
    pub(crate) fn insert_own(&mut self, name: &str, context: ClusterContext) -> Result<(), CommandError> {
        self.check_name_is_free(name, &context.provider)?;
        self.contexts.insert(name.to_owned(), context);
        Ok(())
    }

    /// Whether the context `name` exists, and belongs to a cluster of this provider.
    pub(crate) fn has_own(&self, name: &str, provider: &str) -> bool {
        self.contexts.get(name).is_some_and(|context| context.provider == provider)
    }

    /// Fails with exit 13 if the context `name` belongs to a cluster of another provider.
    pub(crate) fn check_name_is_free(&self, name: &str, provider: &str) -> Result<(), CommandError> {
        match self.contexts.get(name) {
            Some(context) if context.provider != provider => Err(taken_name_error(name, &context.provider)),
            _ => Ok(()),
        }
    }
}

/// The refusal to replace the context `name`, which belongs to a cluster of `provider`.
pub(crate) fn taken_name_error(name: &str, provider: &str) -> CommandError {
    let owner = match Provider::from_name(provider) {
        Some(Provider::Local) => "a local cluster",
        Some(Provider::Hosts) => "a cluster on hosts",
        Some(Provider::Aws) => "a cluster in AWS",
        None => "a remote cluster",
    };
    CommandError::new(Exit::Refused, format!("the context {name} already refers to {owner}"))
        .hint("that cluster was not changed; choose another name, or delete its context")
        .hint(format!("to delete it: kvctl context delete {name}"))
}

/// Waits for the lock, and holds it until the file is dropped.
pub(super) fn lock(state_dir: &Path) -> Result<File, CommandError> {
    ClusterDir::ensure_dir(state_dir)?;
    let path = state_dir.join(LOCK_FILE);
    let failed = |source| state::Error::Io { action: "lock", path: path.clone(), source };
    let file = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(&path).map_err(failed)?;

    let deadline = clock::monotonic_now() + LOCK_TIMEOUT;
    while clock::monotonic_now() < deadline {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::WouldBlock) => clock::pause_thread(RETRY_DELAY),
            Err(TryLockError::Error(source)) => return Err(failed(source).into()),
        }
    }
    Err(CommandError::new(Exit::TimedOut, format!("another command still holds {}", path.display()))
        .hint("the contexts were not changed; resume or end that command, and then repeat this one"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::context::REMOTE;

    #[test]
    fn parallel_updates_are_all_saved() {
        let dir = tempfile::tempdir().expect("a directory");
        let state = &dir.path().join("state");
        std::thread::scope(|scope| {
            for name in (0..16).map(|number| format!("job-{number}")) {
                let add =
                    move |contexts: &mut Contexts| contexts.insert_own(&name, ClusterContext::sample(&name, REMOTE));
                scope.spawn(move || Contexts::update(state, add).expect("saved"));
            }
        });
        assert_eq!(Contexts::load(state).expect("readable").contexts.len(), 16);
    }

    #[test]
    fn a_cluster_replaces_and_removes_only_its_own_context() {
        for owner in ["local", "hosts", "aws", REMOTE] {
            for provider in Provider::ALL {
                let dir = tempfile::tempdir().expect("a directory");
                let state = &dir.path().join("state");
                let save = |provider: &str| {
                    Contexts::update(state, |contexts| {
                        contexts.insert_own("prod", ClusterContext::sample("prod", provider))
                    })
                };
                save(owner).expect("saved");

                let is_owner = owner == provider.name();
                assert_eq!(save(provider.name()).is_ok(), is_owner);
                Contexts::delete_own(state, "prod", provider.name()).expect("saved");
                let left = Contexts::load(state).expect("readable").contexts.remove("prod");
                assert_eq!(left, (!is_owner).then(|| ClusterContext::sample("prod", owner)));
            }
        }
    }
}
