//! Caches the credentials, and renews them before a call instead of during it.
//!
//! The SDK's own cache loads them within the timeout of the call that needs them. That leaves no time to retry a
//! renewal, or for a `credential_process` that waits for an MFA code.

use std::sync::Arc;
use std::time::Duration;

use aws_sdk_sts::config::{Credentials, ProvideCredentials, SharedCredentialsProvider};
use aws_smithy_runtime_api::client::identity::{IdentityFuture, ResolveCachedIdentity, SharedIdentityResolver};
use aws_smithy_runtime_api::client::runtime_components::RuntimeComponents;
use aws_smithy_types::DateTime;
use aws_smithy_types::config_bag::ConfigBag;
use tokio::sync::Mutex;

use super::failure::format_causes;
use super::login::LoginSession;
use super::rate_limit::{pause, unix_time_seconds};

/// Long enough for a person to find and type an MFA code.
const LOAD_TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// Credentials are renewed this long before they expire, so that they are still valid when a request arrives.
const RENEWAL_MARGIN_SECONDS: i64 = 30;
/// Credentials without an expiry are loaded again after this time, as in the SDK.
const DEFAULT_LIFETIME_SECONDS: i64 = 15 * 60;
/// Any result is reused for this long, so that concurrent calls do not repeat a failed renewal one after another.
const MIN_LIFETIME_SECONDS: i64 = 2;

#[derive(Debug)]
struct LoadedCredentials {
    result: Result<Credentials, String>,
    /// Seconds since 1970.
    renew_at: i64,
}

/// The credentials that all service clients share.
#[derive(Debug, Clone)]
pub(super) struct CredentialCache {
    provider: SharedCredentialsProvider,
    login: Option<LoginSession>,
    loaded: Arc<Mutex<Option<LoadedCredentials>>>,
}

impl CredentialCache {
    pub(super) fn new(provider: SharedCredentialsProvider, login: Option<LoginSession>) -> Self {
        Self { provider, login, loaded: Arc::default() }
    }

    /// Returns valid credentials, or the reason that there are none.
    pub(super) async fn current(&self) -> Result<Credentials, String> {
        // The lock is held during a renewal, so that only one runs.
        let mut loaded = self.loaded.lock().await;
        if let Some(loaded) = &*loaded
            && unix_time_seconds() < loaded.renew_at
        {
            return loaded.result.clone();
        }

        let result = Box::pin(self.load()).await;
        let renew_at = renewal_time(result.as_ref().ok(), unix_time_seconds());
        *loaded = Some(LoadedCredentials { result: result.clone(), renew_at });
        result
    }

    async fn load(&self) -> Result<Credentials, String> {
        let provided = tokio::select! {
            provided = self.provider.provide_credentials() => provided,
            () = pause(LOAD_TIMEOUT) => return Err(format!("no credentials arrived within {} s", LOAD_TIMEOUT.as_secs())),
        };

        if let Some(login) = &self.login {
            // The credentials work even if the file cannot be written.
            drop(login.restore_region());
        }
        provided.map_err(|error| format!("cannot load credentials: {}", format_causes(&error)))
    }
}

/// Returns when to load again, in seconds since 1970. `credentials` is `None` after a failure.
fn renewal_time(credentials: Option<&Credentials>, now: i64) -> i64 {
    let earliest = now + MIN_LIFETIME_SECONDS;
    let Some(credentials) = credentials else { return earliest };
    match credentials.expiry() {
        Some(expiry) => earliest.max(DateTime::from(expiry).secs() - RENEWAL_MARGIN_SECONDS),
        None => now + DEFAULT_LIFETIME_SECONDS,
    }
}

/// Every service in use signs with these credentials, so the resolver that the SDK passes is always `provider`.
impl ResolveCachedIdentity for CredentialCache {
    fn resolve_cached_identity<'a>(
        &'a self,
        _resolver: SharedIdentityResolver,
        _components: &'a RuntimeComponents,
        _config: &'a ConfigBag,
    ) -> IdentityFuture<'a> {
        IdentityFuture::new(async { Ok(self.current().await?.into()) })
    }
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    #[test]
    fn credentials_are_renewed_shortly_before_they_expire() {
        for (expiry, expected) in [(Some(1900), 1870), (Some(1010), 1002), (Some(5), 1002), (None, 1900)] {
            let expiry = expiry.map(|seconds| UNIX_EPOCH + Duration::from_secs(seconds));
            let credentials = Credentials::new("key", "secret", None, expiry, "test");
            assert_eq!(renewal_time(Some(&credentials), 1000), expected, "{expiry:?}");
        }
        assert_eq!(renewal_time(None, 1000), 1002);
    }
}
