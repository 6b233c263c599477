//! Calls the Kubernetes API from inside a pod, with the pod's service account.
//!
//! The Jobs need a few plain requests within one namespace, and no watches. A failure that may pass has
//! `Exit::Error`, which the Jobs retry.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{Method, StatusCode};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use serde_json::{Value, json};

use super::release::Release;
use crate::error::CommandError;
use crate::exit_code::Exit;

const SERVICE_ACCOUNT_DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const MAX_FILE_BYTES: u64 = 1 << 20;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct KubernetesApi<'a> {
    http: reqwest::Client,
    server: String,
    pub(super) release: &'a Release,
}

struct Reply {
    status: StatusCode,
    document: Value,
}

/// The decoded contents of a Secret.
pub(super) struct Secret {
    name: String,
    data: BTreeMap<String, String>,
}

impl Secret {
    pub(super) fn text(&self, key: &str) -> Result<&str, CommandError> {
        let missing = || CommandError::usage(format!("the Secret {} needs text under the key {key}", self.name));
        self.data.get(key).map(String::as_str).filter(|text| !text.is_empty()).ok_or_else(missing)
    }
}

impl<'a> KubernetesApi<'a> {
    pub(super) fn from_pod(release: &'a Release) -> Result<Self, CommandError> {
        let server = server_address().ok_or_else(|| {
            CommandError::usage("this command runs only in the Jobs of the Helm chart")
                .hint("see docs/operations/containers.md")
        })?;

        Ok(Self { http: build_http_client()?, server, release })
    }

    /// Lists the release's `pods` or `statefulsets`.
    pub(super) async fn list(&self, resource: &str) -> Result<Vec<Value>, CommandError> {
        let path = format!("{resource}?labelSelector={}", self.release.selector.replace('=', "%3D"));
        let list = self.send(Method::GET, &path, None).await?.unwrap_or_default();
        Ok(list["items"].as_array().cloned().unwrap_or_default())
    }

    /// Reads a Secret, if it exists. Values that are not text are left out.
    pub(super) async fn find_secret(&self, name: &str) -> Result<Option<Secret>, CommandError> {
        let Some(secret) = self.send(Method::GET, &format!("secrets/{name}"), None).await? else { return Ok(None) };
        let decode = |(key, value): (&String, &Value)| {
            let bytes = STANDARD.decode(value.as_str()?).ok()?;
            let text = String::from_utf8(bytes).ok()?;
            Some((key.clone(), text))
        };
        let data = secret["data"].as_object().into_iter().flatten().filter_map(decode).collect();
        Ok(Some(Secret { name: name.to_owned(), data }))
    }

    /// Reads a Secret. Its absence is retried, because cert-manager or another controller may still create it.
    pub(super) async fn secret(&self, name: &str) -> Result<Secret, CommandError> {
        self.find_secret(name).await?.ok_or_else(|| CommandError::failed(format!("the Secret {name} does not exist")))
    }

    pub(super) async fn has_secret_key(&self, name: &str, key: &str) -> Result<bool, CommandError> {
        Ok(self.find_secret(name).await?.is_some_and(|secret| secret.text(key).is_ok()))
    }

    /// Creates an object from its `content`. It fails if the object exists, so only one of two Jobs succeeds.
    pub(super) async fn create(&self, resource: &str, name: &str, mut content: Value) -> Result<(), CommandError> {
        content["metadata"] = json!({"name": name, "labels": self.release.labels});
        self.send(Method::POST, resource, Some(&content)).await.map(drop)
    }

    /// Merges `content` into an object, or creates it.
    pub(super) async fn merge(&self, resource: &str, name: &str, content: Value) -> Result<(), CommandError> {
        let merged = self.send(Method::PATCH, &format!("{resource}/{name}"), Some(&content)).await?;
        if merged.is_some() { Ok(()) } else { self.create(resource, name, content).await }
    }

    /// Merges `metadata` into those pods of the desired nodes that exist.
    pub(super) async fn patch_node_pods(&self, metadata: Value) -> Result<(), CommandError> {
        let patch = json!({"metadata": metadata});
        for name in &self.release.nodes {
            self.send(Method::PATCH, &format!("pods/{name}"), Some(&patch)).await?;
        }
        Ok(())
    }

    /// Fails if an object has an invalid field, which a dry run of its creation shows. That works for an existing
    /// object too, because Kubernetes validates the fields before it notices that the name is taken.
    ///
    /// Other refusals are ignored: quotas and admission policies may treat Helm's update differently from this dry run.
    pub(super) async fn validate(&self, resource: &str, object: &Value) -> Result<(), CommandError> {
        let path = format!("{resource}?dryRun=All");
        let Reply { status, document } = self.exchange(&Method::POST, &path, Some(object)).await?;
        let reason = document["message"].as_str().unwrap_or_default();
        let is_invalid = match status {
            StatusCode::UNPROCESSABLE_ENTITY => document["details"]["causes"][0]["field"].is_string(),
            // Only the text distinguishes a value that does not parse from a webhook's refusal.
            StatusCode::BAD_REQUEST => reason.contains("cannot be handled as"),
            _ => false,
        };
        if is_invalid {
            return Err(CommandError::usage(format!("Kubernetes would refuse this revision: {reason}"))
                .hint("nothing was changed; correct the values"));
        }
        Ok(())
    }

    /// Sends a request for a path within the namespace. Returns `None` if the object does not exist.
    pub(super) async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Option<Value>, CommandError> {
        let Reply { status, document } = self.exchange(&method, path, body).await?;
        let exit = match status {
            _ if status.is_success() => return Ok(Some(document)),
            StatusCode::NOT_FOUND => return Ok(None),
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => Exit::Credentials,
            StatusCode::BAD_REQUEST | StatusCode::UNPROCESSABLE_ENTITY => Exit::Usage,
            _ => Exit::Error,
        };
        let reason = document["message"].as_str().unwrap_or(status.as_str());
        Err(CommandError::new(exit, format!("Kubernetes refused {method} {path}: {reason}")))
    }

    /// Sends a request for a path within the namespace. A reply with an HTTP error status is still `Ok`.
    async fn exchange(&self, method: &Method, path: &str, body: Option<&Value>) -> Result<Reply, CommandError> {
        let url = self.url(path);

        // The kubelet replaces the token while a long Job runs.
        let mut request = self.http.request(method.clone(), url).bearer_auth(read_account_file("token")?.trim());
        if let Some(body) = body {
            let format = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
            request = request.header(http::header::CONTENT_TYPE, format).body(body.to_string());
        }

        let failed = |error: reqwest::Error| {
            CommandError::failed(format!("the Kubernetes API at {} does not respond", self.server)).because(&error)
        };
        let response = request.send().await.map_err(failed)?;
        let status = response.status();
        Ok(Reply { status, document: response.json().await.map_err(failed)? })
    }

    /// Returns the URL of `path`, in the API group of the resource type that the path starts with.
    fn url(&self, path: &str) -> String {
        let group = match path.split(['/', '?']).next() {
            Some("statefulsets") => "apis/apps/v1",
            Some("cronjobs") => "apis/batch/v1",
            Some("networkpolicies") => "apis/networking.k8s.io/v1",
            _ => "api/v1",
        };
        format!("https://{}/{group}/namespaces/{}/{path}", self.server, self.release.namespace)
    }
}

/// Builds a client that trusts only the CA of the pod's service account.
fn build_http_client() -> Result<reqwest::Client, CommandError> {
    let unusable =
        |error: &dyn std::error::Error| CommandError::failed("cannot set up TLS to Kubernetes").because(error);
    let mut roots = rustls::RootCertStore::empty();
    let pem = read_account_file("ca.crt")?;
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(pem.as_bytes()).map_while(Result::ok));
    let tls = rustls::ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(|error| unusable(&error))?
        .with_root_certificates(roots)
        .with_no_client_auth();

    let http = reqwest::Client::builder().tls_backend_preconfigured(tls).no_proxy().timeout(REQUEST_TIMEOUT);
    http.build().map_err(|error| unusable(&error))
}

fn server_address() -> Option<String> {
    let host = std::env::var("KUBERNETES_SERVICE_HOST").ok()?;
    let port: u16 = std::env::var("KUBERNETES_SERVICE_PORT").ok()?.parse().ok()?;
    Some(host.parse::<IpAddr>().map_or_else(|_| format!("{host}:{port}"), |ip| SocketAddr::new(ip, port).to_string()))
}

fn read_account_file(name: &str) -> Result<String, CommandError> {
    let path = Path::new(SERVICE_ACCOUNT_DIR).join(name);
    text_file::read(&path, MAX_FILE_BYTES).map_err(|error| {
        CommandError::new(Exit::Credentials, format!("cannot read {}", path.display())).because(&error)
    })
}
