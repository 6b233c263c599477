//! One copy of the AWS provider for all clusters of a state directory, unless the user has a plugin cache.
//!
//! Terraform neither locks a cache nor unpacks into it atomically. So one `init` uses it at a time, and it is emptied
//! unless an `init` has completed it.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use kvnode_runtime::clock;
use kvnode_runtime::lock_file::{self, LockFileError};

use super::provider_lock::ProviderChoice;
use super::{CACHES_DIR, Error, RunControl, init_record};
use crate::state::ClusterDir;
use crate::tools::embedded::write_if_changed;

const CACHE_VARIABLE: &str = "TF_PLUGIN_CACHE_DIR";
const COMPLETE_MARKER: &str = "complete";
const LOCK_POLL: Duration = Duration::from_millis(200);

/// Exclusive use of the cache for one version of the provider.
pub(super) struct PluginCache {
    dir: PathBuf,
    has_checksums: bool,
    _lock: File,
}

impl PluginCache {
    /// Waits until no other kvctl uses the cache. Returns `None` if the user has a cache of their own.
    pub(super) async fn lock(
        state_dir: &Path,
        provider: &ProviderChoice,
        control: &RunControl<'_>,
    ) -> Result<Option<Self>, Error> {
        if user_has_cache(|name| std::env::var_os(name)) {
            return Ok(None);
        }

        // Terraform runs in another directory, so it needs an absolute path.
        let parent = std::path::absolute(state_dir.join(CACHES_DIR)).map_err(io_error("find", state_dir))?;
        ClusterDir::ensure_dir(&parent)?;
        let lock = wait_for_lock(&parent.join("lock"), control).await?;

        let dir = parent.join(provider.directory_name());
        if dir.exists() && !dir.join(COMPLETE_MARKER).exists() {
            fs::remove_dir_all(&dir).map_err(io_error("remove", &dir))?;
        }
        ClusterDir::ensure_dir(&dir)?;
        Ok(Some(Self { dir, has_checksums: provider.is_embedded(), _lock: lock }))
    }

    pub(super) fn configure(&self, init: &mut Command) {
        init.env(CACHE_VARIABLE, &self.dir);
        if !self.has_checksums {
            // Terraform verified this copy when it downloaded it. Without a checksum in the lock file it would download
            // it again, over a program that another cluster may be running.
            init.env("TF_PLUGIN_CACHE_MAY_BREAK_DEPENDENCY_LOCK_FILE", "1");
        }
    }

    /// Keeps what a successful `init` has installed. It installs nothing if the working directory has its own copy.
    pub(super) fn keep(self) -> Result<(), Error> {
        if !init_record::provider_files(&self.dir).is_empty() {
            write_if_changed(&self.dir.join(COMPLETE_MARKER), "")?;
        }
        Ok(())
    }
}

fn io_error(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
    move |source| Error::Io { action, path: path.to_owned(), source }
}

async fn wait_for_lock(path: &Path, control: &RunControl<'_>) -> Result<File, Error> {
    loop {
        match lock_file::take(path) {
            Ok(lock) => return Ok(lock),
            Err(LockFileError::Io(source)) => return Err(io_error("lock", path)(source)),
            Err(LockFileError::Held(_)) => {}
        }

        let late = control.deadline.is_some_and(|deadline| clock::monotonic_now() >= deadline);
        if late || (control.asked)() {
            return Err(Error::Stopped { command: "init", late, changed: false });
        }
        clock::sleep(LOCK_POLL).await;
    }
}

/// Whether the environment or a CLI configuration names a cache. kvctl's variable would override the latter.
fn user_has_cache(environment: impl Fn(&str) -> Option<OsString>) -> bool {
    let variable = |name: &str| environment(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    if variable(CACHE_VARIABLE).is_some() {
        return true;
    }
    if let Some(file) = variable("TF_CLI_CONFIG_FILE").or_else(|| variable("TERRAFORM_CONFIG")) {
        return names_cache(&file);
    }

    let home = variable("HOME").unwrap_or_default();
    let opentofu = variable("XDG_CONFIG_HOME").unwrap_or_else(|| home.join(".config")).join("opentofu");
    let mut files = vec![home.join(".terraformrc"), home.join(".tofurc"), opentofu.join("tofurc")];
    for dir in [home.join(".terraform.d"), opentofu] {
        let entries = fs::read_dir(dir).into_iter().flatten().flatten();
        let fragments = entries.filter(|entry| entry.file_name().to_string_lossy().contains(".tfrc"));
        files.extend(fragments.map(|entry| entry.path()));
    }
    files.iter().any(|file| names_cache(file))
}

fn names_cache(configuration: &Path) -> bool {
    let bytes = fs::read(configuration).unwrap_or_default();
    let is_setting = |line: &str| line.contains("plugin_cache_dir") && !line.trim_start().starts_with(['#', '/']);
    String::from_utf8_lossy(&bytes).lines().any(is_setting)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_own_cache_is_found_wherever_terraform_looks() {
        let setting = "plugin_cache_dir = \"/cache\"\n";
        for (file, text, variable, expected) in [
            (".terraformrc", "disable_checkpoint = true\n", "", false),
            (".terraformrc", "  # plugin_cache_dir = \"/cache\"\n", "", false),
            (".terraformrc", "", CACHE_VARIABLE, true),
            (".terraformrc", setting, "", true),
            (".tofurc", setting, "", true),
            (".config/opentofu/tofurc", setting, "", true),
            (".terraform.d/cache.tfrc.json", r#"{"plugin_cache_dir": "/cache"}"#, "", true),
            ("named", setting, "TF_CLI_CONFIG_FILE", true),
            (".terraformrc", setting, "TF_CLI_CONFIG_FILE", false),
        ] {
            let home = tempfile::tempdir().unwrap();
            let path = home.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();

            let found = user_has_cache(|name| match name {
                "HOME" => Some(home.path().into()),
                _ => (name == variable).then(|| home.path().join("named").into()),
            });
            assert_eq!(found, expected, "{file} {text} {variable}");
        }
    }
}
