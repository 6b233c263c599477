//! Takes the place of `mod.rs` in a build without the feature `aws`, so that its callers need no `cfg`.
//!
//! Every operation fails with the advice to build with AWS. Listing finds no cluster, and no tunnel is opened.

pub(crate) mod definition;

use std::convert::Infallible;
use std::marker::PhantomData;
use std::path::{Path, PathBuf};

use infra::network::Network;
use infra::verify::exposure::inventory::Inventory;
use infra::verify::snapshot::{Snapshot, UnseenQuery};
use kvnode_api::tokens::TokenListDocument;

use crate::aws::definition::AwsTarget;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::health::check::{DataCheck, DoctorCheck};
use crate::lifecycle::health::status::ClusterAssessment;
use crate::lifecycle::listing::ListedCluster;
use crate::lifecycle::logs::{LogOptions, LogSink};
use crate::lifecycle::node_settings::RecordedSettings;
use crate::lifecycle::options::{
    AdoptOptions, AffectedCredentials, ApiAccess, DownOptions, ShareOptions, TerraformOptions, UpOptions,
};
use crate::lifecycle::plan::ClusterPlan;
use crate::lifecycle::request::ClusterRequest;
use crate::lifecycle::up_report::UpOutcome;
use crate::nodes::credentials::NodeMetrics;
use crate::nodes::metrics::NodeReleases;
use crate::roll::runner::RollOptions;
use crate::session::Session;
use crate::state::restore::RestoreRecord;

/// Returns the error that explains how to build kvctl with AWS support.
pub(crate) fn unavailable() -> CommandError {
    CommandError::usage("this build of kvctl has no AWS support")
        .hint("build it with AWS: make aws; it takes some minutes and 8 GB of memory")
}

pub(crate) async fn plan(_: &Session, _: &ClusterRequest, _: &UpOptions) -> Result<ClusterPlan, CommandError> {
    Err(unavailable())
}

pub(crate) async fn up(_: &Session, _: &ClusterRequest, _: &UpOptions) -> Result<UpOutcome, CommandError> {
    Err(unavailable())
}

pub(crate) async fn repair(_: &Session, _: &ClusterRequest, _: &UpOptions) -> Result<Exit, CommandError> {
    Err(unavailable())
}

pub(crate) async fn fetch_state(_: &Session, _: &ClusterRequest) -> Result<(), CommandError> {
    Err(unavailable())
}

pub(crate) async fn recorded_tokens(_: &Session, _: &ClusterRequest) -> Result<TokenListDocument, String> {
    Err(unavailable().message().to_owned())
}

pub(crate) async fn fetch_metrics(_: &Session, _: &AwsTarget) -> Result<NodeMetrics, CommandError> {
    Err(unavailable())
}

pub(crate) async fn recorded_releases(_: &Session, _: &AwsTarget) -> Result<NodeReleases, CommandError> {
    Err(unavailable())
}

pub(crate) async fn record_releases(_: &Session, _: &AwsTarget, _: &NodeReleases) -> Result<(), CommandError> {
    Err(unavailable())
}

pub(crate) fn find_kvnode(_: &Session, _: &ClusterRequest, _: Option<&Path>) -> Result<PathBuf, CommandError> {
    Err(unavailable())
}

pub(crate) async fn record_restore(_: &Session, _: &AwsTarget, _: RestoreRecord) -> Result<(), CommandError> {
    Err(unavailable())
}

pub(crate) async fn record_revision(_: &Session, _: &AwsTarget, _: &str) -> Result<(), CommandError> {
    Err(unavailable())
}

pub(crate) async fn down(_: &Session, _: &ClusterRequest, _: &DownOptions) -> Result<Exit, CommandError> {
    Err(unavailable())
}

pub(crate) async fn adopt(_: &Session, _: &ClusterRequest, _: &AdoptOptions) -> Result<Exit, CommandError> {
    Err(unavailable())
}

pub(crate) async fn share(_: &Session, _: &ClusterRequest, _: &ShareOptions) -> Result<Exit, CommandError> {
    Err(unavailable())
}

pub(crate) async fn terraform(_: &Session, _: &ClusterRequest, _: &TerraformOptions) -> Result<Exit, CommandError> {
    Err(unavailable())
}

pub(crate) async fn rolling_restart(_: &Session, _: &ClusterRequest, _: &RollOptions) -> Result<Exit, CommandError> {
    Err(unavailable())
}

pub(crate) fn recorded_settings(_: &AwsTarget) -> Result<RecordedSettings, CommandError> {
    Err(unavailable())
}

pub(crate) async fn open_prometheus(_: &Session, _: &ClusterRequest, _: u16) -> Result<Exit, CommandError> {
    Err(unavailable())
}

pub(crate) async fn shell(_: &Session, _: &ClusterRequest, _: &str) -> Result<Exit, CommandError> {
    Err(unavailable())
}

pub(crate) async fn status(_: &Session, _: &ClusterRequest) -> Result<Exit, CommandError> {
    Err(unavailable())
}

pub(crate) async fn assess(_: &Session, _: &ClusterRequest) -> Result<Option<ClusterAssessment>, CommandError> {
    Err(unavailable())
}

pub(crate) async fn recorded_network(_: &Session, _: &ClusterRequest) -> Result<Network, CommandError> {
    Err(unavailable())
}

pub(crate) async fn unprotect(_: &Session, _: &ClusterRequest) -> Result<Exit, CommandError> {
    Err(unavailable())
}

pub(crate) async fn logs(_: &Session, _: &ClusterRequest, _: &LogOptions, _: LogSink<'_>) -> Result<(), CommandError> {
    Err(unavailable())
}

pub(crate) async fn snapshot(_: &Session, _: &AwsTarget, _: String) -> Result<Snapshot, CommandError> {
    Err(unavailable())
}

pub(crate) async fn all_groups(
    _: &Session,
    _: Option<&str>,
    _: Option<&str>,
) -> Result<(Inventory, Vec<UnseenQuery>, String, usize), CommandError> {
    Err(unavailable().hint("a plan or state needs no such build: --from terraform-plan FILE"))
}

pub(crate) async fn terraform_preview(_: &Session, _: &AwsTarget, _: Option<&Path>) -> Result<String, CommandError> {
    Err(unavailable().hint("comparing files needs no such build: kvctl compare engines --from plan.json"))
}

pub(crate) async fn suggest_network(_: &Session, _: &Network, _: &str, _: bool) -> Result<Network, CommandError> {
    Err(unavailable())
}

pub(crate) fn resolve(_: &Session, _: &ClusterRequest) -> Result<AwsTarget, CommandError> {
    Err(unavailable())
}

pub(crate) async fn configured_region() -> Option<String> {
    None
}

pub(crate) enum SecretUse {
    Required,
}

/// A stub for what a command needs to change a cluster in AWS.
pub(crate) type AwsCommand<'a> = &'a Infallible;

pub(crate) async fn in_transaction<T>(
    _: &Session,
    _: &AwsTarget,
    _: SecretUse,
    _: impl AsyncFnOnce(AwsCommand<'_>) -> Result<T, CommandError>,
) -> Result<T, CommandError> {
    Err(unavailable())
}

pub(crate) async fn with_ring_lock<T>(
    _: &Session,
    _: &str,
    _: impl Future<Output = Result<T, CommandError>>,
) -> Result<T, CommandError> {
    Err(unavailable())
}

pub(crate) async fn check_unlocked(_: &Session, _: &ClusterRequest) -> Result<(), CommandError> {
    Err(unavailable())
}

pub(crate) async fn discover(_: &Session, _: &[String]) -> Result<Vec<ListedCluster>, CommandError> {
    Err(unavailable())
}

pub(crate) async fn refresh_credentials(_: &Session, _: &AwsTarget) {}

pub(crate) async fn refresh_specification(_: &Session, _: &ClusterRequest) -> Result<(), CommandError> {
    Err(unavailable())
}

pub(crate) fn restore_session(_: &Session, _: &ClusterRequest) -> Result<(String, Session), CommandError> {
    Err(unavailable())
}

pub(crate) async fn checks(_: &Session, _: &str, _: DataCheck) -> Vec<DoctorCheck> {
    Vec::new()
}

pub(crate) fn clusters(_: &Session) -> Result<Vec<ListedCluster>, CommandError> {
    Ok(Vec::new())
}

pub(crate) async fn open_access(_: &Session, _: ApiAccess<'_>) -> Result<Option<Infallible>, CommandError> {
    Ok(None)
}

pub(crate) async fn call_any_node<T>(
    _: &Session,
    _: &AwsTarget,
    _: &str,
    _: Option<Vec<u8>>,
) -> Result<T, CommandError> {
    Err(unavailable())
}

/// An uninhabited stub for credential delivery to AWS nodes.
pub(crate) struct CredentialDelivery<'a>(Infallible, PhantomData<&'a ()>);

impl CredentialDelivery<'_> {
    pub(crate) async fn begin(_: AwsCommand<'_>, _: &AffectedCredentials) -> Result<Self, CommandError> {
        Err(unavailable())
    }

    pub(crate) async fn fetch_metrics(&self) -> Result<NodeMetrics, CommandError> {
        match self.0 {}
    }

    pub(crate) async fn await_balancer(&self) {
        match self.0 {}
    }

    pub(crate) async fn deliver(&self) -> Result<Vec<String>, CommandError> {
        match self.0 {}
    }
}

/// An uninhabited stub for an S3 backup bucket.
pub(crate) struct BackupBucket(Infallible);

/// An uninhabited stub for an S3 upload.
pub(crate) struct BucketUpload(Infallible);

impl BackupBucket {
    pub(crate) fn require_support() -> Result<(), CommandError> {
        Self::missing()
    }

    pub(crate) async fn connect(_: &Session, _: &str) -> Result<Self, CommandError> {
        Self::missing()
    }

    fn missing<T>() -> Result<T, CommandError> {
        Err(CommandError::usage("this build of kvctl has no S3 client")
            .hint("build it with AWS: make aws; or use a pipe: kvctl backup - | aws s3 cp - s3://BUCKET/KEY"))
    }

    pub(crate) async fn list(&self, _: &str) -> Result<Vec<(String, u64, u64)>, CommandError> {
        match self.0 {}
    }

    pub(crate) async fn download(&self, _: &str, _: u64, _: &mut dyn std::io::Write) -> Result<bool, CommandError> {
        match self.0 {}
    }

    pub(crate) async fn delete(&self, _: &str) -> Result<(), CommandError> {
        match self.0 {}
    }

    pub(crate) async fn abort_uploads(&self, _: &str, _: &dyn Fn(&str) -> bool) -> Result<Vec<String>, CommandError> {
        match self.0 {}
    }

    pub(crate) fn upload(&self, _: String) -> BucketUpload {
        match self.0 {}
    }
}

impl BucketUpload {
    pub(crate) fn rename(&mut self, _: &str) -> bool {
        match self.0 {}
    }

    pub(crate) async fn write(&mut self, _: &[u8]) -> Result<(), CommandError> {
        match self.0 {}
    }

    pub(crate) async fn finish(&mut self) -> Result<(), CommandError> {
        match self.0 {}
    }

    pub(crate) async fn abort(&self) -> Result<(), CommandError> {
        match self.0 {}
    }
}
