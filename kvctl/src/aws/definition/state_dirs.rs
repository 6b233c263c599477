//! The state directories of AWS clusters: one for each name, region and account.
//!
//! The first cluster of a name gets the directory and the context of that name. Later ones get `NAME.REGION` or
//! `NAME.REGION.ACCOUNT`; cluster names contain no dot, so these cannot collide. `place.json` identifies a directory's
//! cluster. For older directories the context or `cluster.yaml` does.

use std::fs;
use std::path::{Path, PathBuf};

use infra::network::Network;
use infra::spec::Specification;
use infra::topology::ClusterName;
use serde::{Deserialize, Serialize};

use crate::context::{AwsEngine, AwsLocation, Contexts};
use crate::error::CommandError;
use crate::lifecycle::spec_file::read_specification;
use crate::session::Session;
use crate::state::{ClusterDir, read_bounded};

/// The parent of all AWS cluster directories, inside the state directory. No cluster can have this name.
const AWS_DIR: &str = ".aws";
/// The file that records a directory's account, region and engine.
const LOCATION_FILE: &str = "place.json";
/// Size limit of [`LOCATION_FILE`] in bytes.
const MAX_LOCATION_BYTES: u64 = 64 * 1024;

/// The state directory of one AWS cluster, and its identity.
#[derive(Debug, Clone)]
pub(crate) struct AwsClusterDir {
    /// The name of the directory and the context. It is the cluster's name, unless an earlier cluster has taken that.
    pub(crate) label: String,
    /// The cluster's specification and secrets; need not exist yet.
    pub(crate) dir: ClusterDir,
    /// The account and region in which the cluster was created, if recorded.
    pub(crate) pinned: Option<AwsLocation>,
    /// The region, which may be known even if the account is not.
    region: Option<String>,
    /// Whether the directory dates from kvctl 0.1, which shared one among all clusters with the same name.
    is_legacy: bool,
    /// Set for a new directory: the legacy directory of the same name, whose secrets the cluster may be using.
    pub(crate) legacy_dir: Option<ClusterDir>,
}

/// The content of `place.json`. Later releases may add fields.
#[derive(Debug, Serialize, Deserialize)]
struct SavedLocation {
    account: String,
    region: String,
    #[serde(default)]
    engine: AwsEngine,
    #[serde(default)]
    common: bool,
}

/// All AWS cluster directories on this machine, sorted by label.
pub(crate) struct AwsClusterDirs {
    dir: PathBuf,
    known: Vec<AwsClusterDir>,
}

impl AwsClusterDirs {
    /// Finds the clusters in the contexts and in the state directory.
    ///
    /// # Errors
    /// The state directory or a `place.json` cannot be read.
    pub(crate) fn load(session: &Session, contexts: &Contexts) -> Result<Self, CommandError> {
        let dir = session.settings.state_dir.join(AWS_DIR);
        let aws_contexts = contexts.contexts.iter().filter(|(_, context)| context.aws.is_some());
        let mut labels: Vec<String> = aws_contexts.map(|(label, _)| label.clone()).collect();
        match fs::read_dir(&dir) {
            Ok(entries) => labels.extend(entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok())),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            Err(error) => {
                return Err(CommandError::failed(format!("{} cannot be read", dir.display())).because(&error));
            }
        }
        labels.sort_unstable();
        labels.dedup();

        let mut known = Vec::new();
        for label in &labels {
            known.extend(load_entry(&dir, label, contexts)?);
        }
        Ok(Self { dir, known })
    }

    #[cfg(feature = "aws")]
    pub(crate) fn known(&self) -> &[AwsClusterDir] {
        &self.known
    }

    /// Returns the directory that matches a network's name, region and account (if set), or else a new one.
    ///
    /// # Errors
    /// Several directories match, and `label`, the directory that the command names, is none of them.
    pub(crate) fn for_network(&self, network: &Network, label: Option<&str>) -> Result<AwsClusterDir, CommandError> {
        let cluster = network_cluster_name(network);
        let region = network.region();
        let account = network.draft().account.as_deref();
        let fits = |entry: &&AwsClusterDir| entry.dir.cluster() == &cluster && entry.is_in(region, account);
        let candidates: Vec<&AwsClusterDir> = self.known.iter().filter(fits).collect();
        match candidates[..] {
            [] => Ok(self.allocate(&cluster, region, account)),
            [entry] => Ok(entry.clone()),
            _ => {
                let chosen = candidates.iter().copied().find(|entry| Some(entry.label.as_str()) == label);
                chosen.cloned().ok_or_else(|| {
                    ambiguous_name_error(&cluster, &candidates)
                        .hint("choose one with `account` in cluster.yaml, or give its name on the command line")
                })
            }
        }
    }

    pub(crate) fn find_by_label(&self, label: &str) -> Option<&AwsClusterDir> {
        self.known.iter().find(|entry| entry.label == label)
    }

    /// Finds a directory by its label, or by its cluster's name if that is unique.
    ///
    /// # Errors
    /// Several clusters have that name.
    pub(crate) fn find_by_name(&self, named: &str) -> Result<Option<&AwsClusterDir>, CommandError> {
        if let Some(entry) = self.find_by_label(named) {
            return Ok(Some(entry));
        }
        let candidates: Vec<&AwsClusterDir> =
            self.known.iter().filter(|entry| entry.dir.cluster().as_str() == named).collect();
        match candidates[..] {
            [] => Ok(None),
            [entry] => Ok(Some(entry)),
            _ => Err(ambiguous_name_error(candidates[0].dir.cluster(), &candidates).hint("name one of them")),
        }
    }

    /// Returns a new directory with the shortest unused label.
    fn allocate(&self, cluster: &ClusterName, region: &str, account: Option<&str>) -> AwsClusterDir {
        let mut labels = vec![cluster.to_string(), format!("{cluster}.{region}")];
        labels.extend(account.map(|account| format!("{cluster}.{region}.{account}")));
        let free = labels.iter().find(|label| self.known.iter().all(|entry| entry.label != **label));
        // If all labels were taken, one would match this region and account and would already have been found.
        let label = free.or(labels.last()).cloned().unwrap_or_default();
        let dir = ClusterDir::with_dir_name(&self.dir, &label, cluster);

        // kvctl 0.1 used one directory for all clusters of a name, so this cluster's secrets may still be there.
        let legacy_entry = self.known.iter().find(|entry| entry.is_legacy && entry.dir.cluster() == cluster);
        let legacy_dir = legacy_entry.map(|entry| entry.dir.clone());
        AwsClusterDir { label, dir, pinned: None, region: None, is_legacy: false, legacy_dir }
    }
}

/// Loads the directory with this label. Returns `None` if it records no cluster, for example if it holds only a lock.
fn load_entry(parent: &Path, label: &str, contexts: &Contexts) -> Result<Option<AwsClusterDir>, CommandError> {
    let name = label.split('.').next().unwrap_or_default();
    let Ok(cluster) = name.parse::<ClusterName>() else { return Ok(None) };
    let dir = ClusterDir::with_dir_name(parent, label, &cluster);
    let (pinned, is_legacy) = match read_location_file(&dir)? {
        Some(SavedLocation { account, region, engine, common: is_legacy }) => {
            (Some(AwsLocation { account, region, engine }), is_legacy)
        }
        // A legacy directory, from kvctl 0.1, has no such file. Only its context records the account and region.
        None => (contexts.contexts.get(label).and_then(|context| context.aws.clone()), true),
    };

    let spec_file = saved_spec_file(&dir);
    if pinned.is_none() && !spec_file.exists() {
        return Ok(None);
    }

    let region_from_spec = || read_network(&spec_file).ok().map(|network| network.region().to_owned());
    let region = pinned.as_ref().map(|location| location.region.clone()).or_else(region_from_spec);
    Ok(Some(AwsClusterDir { label: label.to_owned(), dir, pinned, region, is_legacy, legacy_dir: None }))
}

/// Reads the directory's `place.json`, if it has one.
fn read_location_file(dir: &ClusterDir) -> Result<Option<SavedLocation>, CommandError> {
    let path = dir.root().join(LOCATION_FILE);
    let Some(bytes) = read_bounded(&path, MAX_LOCATION_BYTES)? else { return Ok(None) };
    let location: SavedLocation = serde_json::from_slice(&bytes).map_err(|error| {
        CommandError::failed(format!("{} cannot be read", path.display()))
            .because(&error)
            .hint("move the file away; the next cluster up recreates it")
    })?;
    Ok(Some(location))
}

fn network_cluster_name(network: &Network) -> ClusterName {
    network.cluster().parse().expect("invariant: a network's cluster is a cluster name")
}

fn ambiguous_name_error(cluster: &ClusterName, aws_dirs: &[&AwsClusterDir]) -> CommandError {
    let descriptions: Vec<String> =
        aws_dirs.iter().map(|entry| format!("{} ({})", entry.label, entry.describe_location())).collect();
    CommandError::usage(format!(
        "this machine knows {} clusters named {cluster}: {}",
        aws_dirs.len(),
        descriptions.join(", ")
    ))
}

impl AwsClusterDir {
    /// Returns the path and content of the `place.json` that records `place`.
    #[cfg(feature = "aws")]
    pub(crate) fn location_file(&self, place: &AwsLocation) -> (PathBuf, Vec<u8>) {
        let AwsLocation { account, region, engine } = place.clone();
        let place = SavedLocation { account, region, engine, common: self.is_legacy };
        let text = serde_json::to_vec_pretty(&place).expect("invariant: plain structs serialize");
        (self.dir.root().join(LOCATION_FILE), text)
    }

    /// Formats the region and account for messages.
    pub(crate) fn describe_location(&self) -> String {
        let region = self.region.as_deref().unwrap_or("?");
        let account = self.pinned.as_ref().map(|place| format!(" {}", place.account)).unwrap_or_default();
        format!("{region}{account}")
    }

    /// Whether the cluster may be in this region and account. Unknown values match anything.
    pub(crate) fn is_in(&self, region: &str, account: Option<&str>) -> bool {
        let known = self.pinned.as_ref().map(|place| place.account.as_str());
        self.region.as_deref().is_none_or(|own| own == region)
            && known.zip(account).is_none_or(|(known, account)| known == account)
    }
}

pub(crate) fn saved_spec_file(dir: &ClusterDir) -> PathBuf {
    dir.root().join("cluster.yaml")
}

/// Reads the specification of an AWS cluster.
pub(crate) fn read_network(path: &Path) -> Result<Network, CommandError> {
    match read_specification(path)? {
        Specification::Aws(network) => Ok(*network),
        Specification::Local(_) | Specification::Hosts(_) => {
            Err(CommandError::usage(format!("{} does not describe a cluster in AWS", path.display()))
                .hint("to create such a file: kvctl cluster init --provider aws"))
        }
    }
}

#[cfg(test)]
mod tests {
    use infra::network::NetworkSpec;

    use super::*;
    use crate::settings::GlobalArgs;
    use crate::settings::{Environment, Settings};

    const ACCOUNT_ONE: &str = "111111111111";
    const ACCOUNT_TWO: &str = "222222222222";

    fn network(region: &str, account: Option<&str>) -> Network {
        let zones = ["a", "b", "c"].map(|zone| infra::network::AwsZoneSpec::new(format!("{region}{zone}")));
        let account = account.map(str::to_owned);
        let draft = NetworkSpec { region: region.to_owned(), zones: zones.to_vec(), account, ..NetworkSpec::default() };
        Network::parse(draft).expect("it can be built")
    }

    fn session(dir: &Path) -> Session {
        let global = GlobalArgs { state_dir: Some(dir.to_owned()), ..GlobalArgs::default() };
        Session::new(crate::cli::grammar, Settings::resolve(&global, &Environment::default()).expect("resolved"))
    }

    /// Creates a cluster directory as `up` does or, without `account`, as kvctl 0.1 did (no `place.json`).
    fn create_cluster_dir(state: &Path, label: &str, region: &str, account: Option<&str>) {
        let dir = state.join(AWS_DIR).join(label);
        fs::create_dir_all(&dir).expect("made");
        let text = infra::spec::render(&Specification::Aws(Box::new(network(region, None))));
        fs::write(dir.join("cluster.yaml"), text).expect("written");
        if let Some(account) = account {
            let place = format!(r#"{{"account":"{account}","region":"{region}","engine":"sdk","later":1}}"#);
            fs::write(dir.join(LOCATION_FILE), place).expect("written");
        }
    }

    /// The existing directories, the requested region and account, and the expected label (`None` if ambiguous).
    type Case = (
        &'static [(&'static str, &'static str, Option<&'static str>)],
        (&'static str, Option<&'static str>),
        Option<&'static str>,
    );

    #[test]
    fn each_region_and_account_gets_its_own_directory() {
        let cases: [Case; 9] = [
            (&[], ("us-east-1", None), Some("kvstore-dev")),
            (&[("kvstore-dev", "us-east-1", None)], ("us-east-1", Some(ACCOUNT_ONE)), Some("kvstore-dev")),
            (&[("kvstore-dev", "us-east-1", None)], ("eu-west-1", None), Some("kvstore-dev.eu-west-1")),
            (&[("kvstore-dev", "us-east-1", Some(ACCOUNT_ONE))], ("us-east-1", None), Some("kvstore-dev")),
            (
                &[("kvstore-dev", "us-east-1", Some(ACCOUNT_ONE))],
                ("us-east-1", Some(ACCOUNT_TWO)),
                Some("kvstore-dev.us-east-1"),
            ),
            (
                &[
                    ("kvstore-dev", "us-east-1", Some(ACCOUNT_ONE)),
                    ("kvstore-dev.us-east-1", "us-east-1", Some(ACCOUNT_TWO)),
                ],
                ("us-east-1", Some("333333333333")),
                Some("kvstore-dev.us-east-1.333333333333"),
            ),
            (
                &[
                    ("kvstore-dev", "us-east-1", Some(ACCOUNT_ONE)),
                    ("kvstore-dev.us-east-1", "us-east-1", Some(ACCOUNT_TWO)),
                ],
                ("us-east-1", Some(ACCOUNT_TWO)),
                Some("kvstore-dev.us-east-1"),
            ),
            (
                &[
                    ("kvstore-dev", "us-east-1", Some(ACCOUNT_ONE)),
                    ("kvstore-dev.us-east-1", "us-east-1", Some(ACCOUNT_TWO)),
                ],
                ("us-east-1", None),
                None,
            ),
            (&[("kvstore-dev.eu-west-1", "eu-west-1", Some(ACCOUNT_ONE))], ("us-east-1", None), Some("kvstore-dev")),
        ];
        for (known, (region, account), expected) in cases {
            let state = tempfile::tempdir().expect("a folder");
            known.iter().for_each(|(label, region, account)| create_cluster_dir(state.path(), label, region, *account));
            let aws_dirs = AwsClusterDirs::load(&session(state.path()), &Contexts::default()).expect("readable");
            assert_eq!(aws_dirs.known.len(), known.len());
            let entry = aws_dirs.for_network(&network(region, account), None);
            assert_eq!(entry.ok().map(|entry| entry.label).as_deref(), expected, "{known:?} {region} {account:?}");
        }
    }

    #[test]
    fn name_resolves_to_exact_label_or_unique_cluster() {
        let state = tempfile::tempdir().expect("a folder");
        create_cluster_dir(state.path(), "kvstore-dev.eu-west-1", "eu-west-1", Some(ACCOUNT_ONE));
        // A command that found no cluster still leaves a directory with its lock file.
        fs::create_dir_all(state.path().join(AWS_DIR).join("shop-dev")).expect("made");
        let called = |name: &str| {
            let aws_dirs = AwsClusterDirs::load(&session(state.path()), &Contexts::default()).expect("readable");
            aws_dirs.find_by_name(name).map(|entry| entry.map(|entry| entry.label.clone()))
        };
        assert_eq!(called("kvstore-dev").ok().flatten().as_deref(), Some("kvstore-dev.eu-west-1"));
        assert_eq!(called("shop-dev").ok().flatten(), None);
        create_cluster_dir(state.path(), "kvstore-dev.us-west-2", "us-west-2", Some(ACCOUNT_ONE));
        let reported = called("kvstore-dev").expect_err("there are two").render();
        assert!(reported.contains("kvstore-dev.eu-west-1 (eu-west-1 111111111111)"), "{reported}");
        create_cluster_dir(state.path(), "kvstore-dev", "us-east-1", None);
        assert_eq!(called("kvstore-dev").ok().flatten().as_deref(), Some("kvstore-dev"));
    }
}
