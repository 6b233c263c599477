//! The token and the trusted certificates of a client, which follow their files through a rotation.
//!
//! The files are read again at most once a second while the client is in use, and at once after a refusal. A file that
//! is missing, empty or malformed leaves the previous value in force. New certificates get new connections.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use http::{HeaderValue, Method, StatusCode, header};

use super::endpoints::Endpoint;
use super::error::{INVALID_CERTIFICATE, root_cause};
use super::pools::{PoolKind, Pools};
use super::{BuildError, Config, Trust};
use crate::clock;

const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
pub(super) const MAX_FILE_BYTES: u64 = 1024 * 1024;

/// The credentials that a client and its clones share.
pub(super) struct Credentials {
    state: Mutex<CredentialState>,
}

struct CredentialState {
    current: Connector,
    ca_pem: Vec<u8>,
    files: Option<FollowedFiles>,
}

struct FollowedFiles {
    trust: Trust,
    /// The content of the CA file at the last reading.
    ca_content: Vec<u8>,
    token_file: Option<PathBuf>,
    next_reload: Instant,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ReloadMode {
    /// Reads the files at most once per [`RELOAD_INTERVAL`].
    IfDue,
    /// Reads the files and the system's roots at once, because the credentials were refused.
    Forced,
}

/// The connection pools and a token.
#[derive(Clone)]
struct Connector {
    pools: Arc<Pools>,
    authorization: Option<HeaderValue>,
    /// Increases when either of them is replaced.
    generation: u64,
}

impl Credentials {
    pub(super) fn new(config: &Config) -> Result<Self, BuildError> {
        let authorization = config.token.as_deref().map(parse_token).transpose()?;
        let current = Connector { pools: Pools::new(&config.ca_pem, &config.names)?, authorization, generation: 0 };
        let state = CredentialState { current, ca_pem: config.ca_pem.clone(), files: None };
        Ok(Self { state: Mutex::new(state) })
    }

    pub(super) fn follow(&self, ca_file: &Path, token_file: Option<&Path>) {
        // The program may change its working directory later.
        let trust = Trust::parse(&Trust::parse(ca_file).to_setting());
        let token_file = token_file.map(|file| std::path::absolute(file).unwrap_or_else(|_| file.to_owned()));
        let next_reload = clock::monotonic_now() + RELOAD_INTERVAL;
        self.state().files = Some(FollowedFiles { trust, ca_content: Vec::new(), token_file, next_reload });
    }

    /// Sends a request. If the token or the server's certificate is refused and the files have changed, it sends the
    /// request once more. That is always safe, because neither refusal applies anything.
    pub(super) async fn send(
        &self,
        pool: PoolKind,
        method: &Method,
        endpoint: &Endpoint,
        target: &str,
        add_headers_and_body: impl Fn(reqwest::RequestBuilder) -> reqwest::RequestBuilder,
    ) -> reqwest::Result<reqwest::Response> {
        let url = format!("{}{target}", endpoint.url);
        let send_with = |connector: &Connector| {
            let mut request = add_headers_and_body(connector.pools.get(endpoint, pool)?.request(method.clone(), &url));
            if let Some(authorization) = &connector.authorization {
                request = request.header(header::AUTHORIZATION, authorization.clone());
            }
            reqwest::Result::Ok(request.send())
        };

        let used = self.connector(ReloadMode::IfDue);
        let result = send_with(&used)?.await;

        let is_refused = match &result {
            Ok(response) => matches!(response.status(), StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN),
            Err(error) => error.is_connect() && root_cause(error).starts_with(INVALID_CERTIFICATE),
        };
        if !is_refused {
            return result;
        }

        let reloaded = self.connector(ReloadMode::Forced);
        if reloaded.generation == used.generation {
            return result;
        }
        send_with(&reloaded)?.await
    }

    /// Describes a failed request, and names the CA setting if that may be the cause.
    pub(super) fn describe(&self, error: &reqwest::Error) -> String {
        let cause = root_cause(error);
        let is_signed_by_other_ca = cause.ends_with("UnknownIssuer") || cause.ends_with("BadSignature");
        if !is_signed_by_other_ca {
            return cause;
        }
        let setting = self.state().files.as_ref().map(|files| format!(" {}", files.trust.to_setting().display()));
        format!("{cause}: the CA{} did not sign the server's certificate", setting.unwrap_or_default())
    }

    pub(super) fn pools(&self) -> Arc<Pools> {
        Arc::clone(&self.state().current.pools)
    }

    fn connector(&self, mode: ReloadMode) -> Connector {
        let mut state = self.state();
        state.reload(mode);
        state.current.clone()
    }

    fn state(&self) -> MutexGuard<'_, CredentialState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl CredentialState {
    fn reload(&mut self, mode: ReloadMode) {
        let now = clock::monotonic_now();
        let Some(files) = &mut self.files else { return };
        if mode == ReloadMode::IfDue && now < files.next_reload {
            return;
        }
        files.next_reload = now + RELOAD_INTERVAL;

        let token_content = files.token_file.as_deref().and_then(read_again);
        let token = token_content.and_then(|bytes| parse_token(str::from_utf8(&bytes).ok()?).ok());
        if token.is_some() && token != self.current.authorization {
            self.current.authorization = token;
            self.current.generation += 1;
        }

        self.reload_certificates(mode);
    }

    /// Replaces the connection pools if the trusted certificates have changed and are valid.
    fn reload_certificates(&mut self, mode: ReloadMode) {
        let Some(files) = &mut self.files else { return };
        let content = match files.trust.file() {
            Some(ca_file) => {
                let Some(content) = read_again(ca_file) else { return };
                content
            }
            // There is no CA file, because the client trusts only the system's roots.
            None => Vec::new(),
        };

        // `to_pem` may read the system's roots, which are many files. A periodic reload therefore stops here unless
        // the CA file has changed.
        if mode == ReloadMode::IfDue && content == files.ca_content {
            return;
        }

        let ca_pem = files.trust.to_pem(&content);
        files.ca_content = content;
        if ca_pem != self.ca_pem
            && let Ok(pools) = Pools::new(&ca_pem, &self.current.pools.names)
        {
            self.ca_pem = ca_pem;
            self.current.pools = pools;
            self.current.generation += 1;
        }
    }
}

/// Skips pipes and terminals, where a second reading would block or consume the program's input.
fn read_again(path: &Path) -> Option<Vec<u8>> {
    if !path.is_file() {
        return None;
    }
    text_file::read_bytes(path, MAX_FILE_BYTES).ok().filter(|content| !content.trim_ascii().is_empty())
}

fn parse_token(token: &str) -> Result<HeaderValue, BuildError> {
    let mut value = HeaderValue::try_from(format!("Bearer {}", token.trim())).map_err(|_| BuildError::BadToken)?;
    value.set_sensitive(true);
    Ok(value)
}
