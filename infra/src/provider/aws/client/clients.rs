//! The service clients, configured the way AWS tools are: region, profile, endpoints and credentials from the
//! environment and the shared files, each overridable.
//!
//! The SDK's retries are disabled: blindly repeating a create call could duplicate a resource, so the engine decides.
//! Only the requests for credentials are retried by the SDK.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use aws_config::ecs::EcsCredentialsProvider;
use aws_config::imds::credentials::ImdsCredentialsProvider;
use aws_config::meta::credentials::CredentialsProviderChain;
use aws_config::profile::{Profile, ProfileFileCredentialsProvider};
use aws_config::provider_config::ProviderConfig;
use aws_config::{BehaviorVersion, Region, SdkConfig};
use aws_smithy_runtime_api::client::http::SharedHttpClient;
use aws_smithy_types::retry::RetryConfig;
use aws_smithy_types::timeout::TimeoutConfig;

use super::connector::{self, CallLog};
use super::credentials::CredentialCache;
use super::login::LoginSession;
use super::rate_limit::{CallRateLimiter, DEFAULT_RATE};
use crate::provider::CloudFailure;

/// Attempts at a request for credentials. The delays between them total at most 15 seconds.
const CREDENTIAL_ATTEMPTS: u32 = 5;

/// Connection settings for AWS. Unset ones come from the environment and the shared config files.
#[derive(Debug, Clone)]
pub struct AwsOptions {
    /// The cluster's region.
    pub region: String,
    /// A named profile, which overrides keys in the environment. Defaults to `AWS_PROFILE`, then `default`.
    pub profile: Option<String>,
    /// One endpoint for all services. Defaults to `AWS_ENDPOINT_URL` and its per-service variants.
    pub endpoint: Option<String>,
    /// CA certificates to trust in addition to the system's. The caller is responsible for reading `AWS_CA_BUNDLE`.
    pub ca_bundle: Option<PathBuf>,
    /// Refuses to send anything to an address that is not loopback.
    pub loopback_only: bool,
    pub call_timeout: Duration,
    /// Maximum AWS API calls per second.
    pub rate: f64,
    /// Divides the delays between retries, for tests.
    pub haste: f64,
}

impl AwsOptions {
    /// Returns the default client options for a region.
    #[must_use]
    pub fn new(region: impl Into<String>) -> Self {
        Self {
            region: region.into(),
            profile: None,
            endpoint: None,
            ca_bundle: None,
            loopback_only: false,
            call_timeout: Duration::from_secs(30),
            rate: DEFAULT_RATE,
            haste: 1.0,
        }
    }
}

/// The clients could not be created. No request was sent.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The CA bundle cannot be read.
    #[error("cannot read the certificates in {}", path.display())]
    CaBundle { path: PathBuf, source: std::io::Error },
}

/// The AWS identity of the current credentials.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CallerIdentity {
    /// The twelve-digit AWS account id.
    pub account: String,
    /// The identity's ARN.
    pub arn: String,
}

/// The SDK clients for all AWS services in use.
#[derive(Debug, Clone)]
pub struct AwsClients {
    pub(crate) acm: aws_sdk_acm::Client,
    pub(crate) cloudwatch: aws_sdk_cloudwatch::Client,
    pub(crate) ec2: aws_sdk_ec2::Client,
    pub(crate) elb: aws_sdk_elasticloadbalancingv2::Client,
    pub(crate) iam: aws_sdk_iam::Client,
    pub(crate) logs: aws_sdk_cloudwatchlogs::Client,
    pub(crate) quotas: aws_sdk_servicequotas::Client,
    pub(crate) route53: aws_sdk_route53::Client,
    pub(crate) s3: aws_sdk_s3::Client,
    pub(crate) secrets: aws_sdk_secretsmanager::Client,
    pub(crate) ssm: aws_sdk_ssm::Client,
    pub(crate) sns: aws_sdk_sns::Client,
    sts: aws_sdk_sts::Client,
    region: String,
    /// The profile in use, or one of its sources, if it asks for an MFA code.
    pub(super) mfa_profile: Option<String>,
    pub(super) credentials: CredentialCache,
    pub(super) haste: f64,
    log: CallLog,
    rate_limiter: Arc<CallRateLimiter>,
}

impl AwsClients {
    /// Loads the configuration and creates the clients. The only requests are those needed to find a region or
    /// credentials.
    ///
    /// # Errors
    /// See [`ConnectError`].
    pub async fn connect(options: &AwsOptions) -> Result<Self, ConnectError> {
        let log = CallLog::default();
        let rate_limiter = Arc::new(CallRateLimiter::new(options.rate));
        let http = connector::build_client(
            Arc::clone(&rate_limiter),
            log.clone(),
            options.ca_bundle.as_ref(),
            options.loopback_only,
        )
        .map_err(|source| ConnectError::CaBundle { path: options.ca_bundle.clone().unwrap_or_default(), source })?;

        let profiles = profile_chain(options.profile.clone()).await;
        let login = profiles.iter().find_map(|profile| profile.get("login_session")).and_then(LoginSession::find);
        let credentials_region = login.as_ref().map_or(&options.region, |login| &login.region);
        let loaded = load_sdk_config(options, credentials_region, http).await;
        let provider = loaded.credentials_provider().expect("invariant: the loader has a default chain");
        let credentials = CredentialCache::new(provider, login);

        // The credential providers keep the region and the retries with which they were loaded.
        let config = loaded
            .into_builder()
            .region(Region::new(options.region.clone()))
            .retry_config(RetryConfig::disabled())
            .identity_cache(credentials.clone())
            .build();

        // Path-style addressing is the only form that works with every endpoint.
        let s3_config = aws_sdk_s3::config::Builder::from(&config).force_path_style(true).build();
        Ok(Self {
            haste: options.haste,
            acm: aws_sdk_acm::Client::new(&config),
            cloudwatch: aws_sdk_cloudwatch::Client::new(&config),
            ec2: aws_sdk_ec2::Client::new(&config),
            elb: aws_sdk_elasticloadbalancingv2::Client::new(&config),
            iam: aws_sdk_iam::Client::new(&config),
            logs: aws_sdk_cloudwatchlogs::Client::new(&config),
            quotas: aws_sdk_servicequotas::Client::new(&config),
            route53: aws_sdk_route53::Client::new(&config),
            s3: aws_sdk_s3::Client::from_conf(s3_config),
            secrets: aws_sdk_secretsmanager::Client::new(&config),
            ssm: aws_sdk_ssm::Client::new(&config),
            sns: aws_sdk_sns::Client::new(&config),
            sts: aws_sdk_sts::Client::new(&config),
            region: options.region.clone(),
            mfa_profile: find_mfa_profile(&profiles),
            credentials,
            log,
            rate_limiter,
        })
    }

    /// Returns the identity of the current credentials.
    ///
    /// # Errors
    /// The STS call failed, with [`FailureClass::Credentials`](crate::provider::FailureClass::Credentials) for invalid
    /// credentials.
    pub async fn caller(&self) -> Result<CallerIdentity, CloudFailure> {
        let response = self.read("sts:GetCallerIdentity", || self.sts.get_caller_identity().send()).await?;
        let unreadable = || CloudFailure {
            action: "sts:GetCallerIdentity".to_owned(),
            code: "unreadable answer".to_owned(),
            message: "the response contains no account ID".to_owned(),
            class: crate::provider::FailureClass::Invalid,
        };
        Ok(CallerIdentity {
            account: response.account().ok_or_else(unreadable)?.to_owned(),
            arn: response.arn().unwrap_or_default().to_owned(),
        })
    }

    #[must_use]
    pub fn region(&self) -> &str {
        &self.region
    }

    /// Returns the log of the calls sent so far.
    #[must_use]
    pub fn log(&self) -> &CallLog {
        &self.log
    }

    /// Returns the time since the clients were created.
    pub(crate) fn elapsed(&self) -> Duration {
        self.rate_limiter.elapsed()
    }

    /// Lowers the call rate after AWS has throttled a call.
    pub(crate) fn on_throttled(&self) {
        self.rate_limiter.on_throttled();
    }
}

/// Loads the SDK's configuration from the environment and the shared files, overridden by `options`.
async fn load_sdk_config(options: &AwsOptions, region: &str, http: SharedHttpClient) -> SdkConfig {
    let timeouts = TimeoutConfig::builder()
        .connect_timeout(Duration::from_secs(5))
        .operation_attempt_timeout(options.call_timeout)
        .operation_timeout(options.call_timeout)
        .build();

    let retries = RetryConfig::standard().with_max_attempts(CREDENTIAL_ATTEMPTS);
    let region = Region::new(region.to_owned());
    let mut loader = aws_config::defaults(BehaviorVersion::latest())
        .http_client(http.clone())
        .region(region.clone())
        .retry_config(retries.clone())
        .timeout_config(timeouts.clone());
    if let Some(profile) = &options.profile {
        // The profile's credential chain is built outside the loader, so it needs the same settings again.
        let provider_config = ProviderConfig::without_region()
            .with_region(Some(region))
            .with_behavior_version(Some(BehaviorVersion::latest()))
            .with_http_client(http)
            .with_retry_config(retries)
            .with_timeout_config(timeouts);
        let credentials = profile_credentials(profile, &provider_config).await;
        loader = loader.profile_name(profile).credentials_provider(credentials);
    }
    if let Some(endpoint) = &options.endpoint {
        loader = loader.endpoint_url(endpoint);
    }
    loader.load().await
}

/// The region that the environment or the profile names. The instance metadata service is not asked.
pub async fn configured_region() -> Option<String> {
    let environment = aws_config::environment::EnvironmentVariableRegionProvider::new();
    let chain = aws_config::meta::region::RegionProviderChain::first_try(environment);
    let region = chain.or_else(aws_config::profile::ProfileFileRegionProvider::new()).region().await;
    region.map(|region| region.to_string())
}

/// The profile's own credentials. A profile that exists but has none uses the container's or the instance's role.
///
/// The SDK's default chain asks the environment first, even when it is given a profile. The AWS CLI skips the
/// environment for `--profile`, and so does this chain: leftover keys must not send a cluster to another account.
async fn profile_credentials(name: &str, config: &ProviderConfig) -> CredentialsProviderChain {
    let profile = ProfileFileCredentialsProvider::builder().configure(config).profile_name(name).build();
    let chain = CredentialsProviderChain::first_try("Profile", profile);
    // A mistyped profile name must fail instead of falling back to this machine's role.
    if !profile_exists(name).await {
        return chain;
    }
    chain
        .or_else("EcsContainer", EcsCredentialsProvider::builder().configure(config).build())
        .or_else("Ec2InstanceMetadata", ImdsCredentialsProvider::builder().configure(config).build())
}

#[expect(clippy::default_trait_access, reason = "aws-config does not export these types")]
async fn profile_exists(name: &str) -> bool {
    let profiles = aws_config::profile::load(&Default::default(), &Default::default(), &Default::default(), None).await;
    profiles.is_ok_and(|profiles| profiles.get_profile(name).is_some())
}

/// Returns the name of the first profile whose role needs an MFA code. The SDK ignores `mfa_serial`, so STS denies such
/// a role.
fn find_mfa_profile(profiles: &[Profile]) -> Option<String> {
    let needs_code = |profile: &&Profile| profile.get("role_arn").is_some() && profile.get("mfa_serial").is_some();
    profiles.iter().find(needs_code).map(|profile| profile.name().to_owned())
}

/// Returns the `selected` profile, followed by each `source_profile`.
#[expect(clippy::default_trait_access, reason = "aws-config does not export these types")]
async fn profile_chain(selected: Option<String>) -> Vec<Profile> {
    let file_system = Default::default();
    let environment = Default::default();
    let profile_files = Default::default();
    let loaded = aws_config::profile::load(&file_system, &environment, &profile_files, selected.map(Into::into)).await;
    // The SDK reports unreadable profiles if it needs them.
    let Ok(profiles) = loaded else { return Vec::new() };
    let first = profiles.get_profile(profiles.selected_profile());

    // Profiles may refer to each other in a cycle, so the walk visits no more than there are.
    std::iter::successors(first, |profile| profiles.get_profile(profile.get("source_profile")?))
        .take(profiles.profiles().count())
        .cloned()
        .collect()
}
