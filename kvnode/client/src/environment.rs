//! Finds a cluster as kvctl does: from the `KVCTL_*` variables, and from a context for whatever they leave out.
//!
//! A context's token is never combined with a CA from the environment, so it cannot be sent to another cluster. The
//! client connects directly: it opens none of kvctl's SSH or AWS tunnels.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use serde::Deserialize;

use super::credentials::MAX_FILE_BYTES;
use super::{BuildError, Client, Config, Trust};

/// The environment does not describe a usable cluster.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EnvironmentError {
    /// A setting is missing or contradicts another.
    #[error("{0}")]
    Incomplete(String),
    /// A file is missing, unreadable or malformed.
    #[error("cannot read {}: {reason}", path.display())]
    File {
        /// The path of the contexts file, the CA certificate or the token.
        path: PathBuf,
        /// The error of the operating system or the parser.
        reason: String,
    },
    /// An endpoint, the CA certificate or the token is invalid.
    #[error(transparent)]
    Build(#[from] BuildError),
}

#[derive(Deserialize)]
struct Contexts {
    current: Option<String>,
    contexts: BTreeMap<String, Context>,
}

#[derive(Deserialize)]
struct Context {
    endpoints: Vec<String>,
    ca_file: PathBuf,
    token_file: PathBuf,
}

impl Client {
    /// Creates a client of the cluster that kvctl would use in this environment. It follows changes of its files,
    /// and is [`Client::balanced`].
    pub fn from_env() -> Result<Self, EnvironmentError> {
        let context = Context::from_variables(|name| std::env::var_os(name))?;
        Ok(Self::new(&context.read_config()?)?.following_files(&context.ca_file, &context.token_file).balanced())
    }
}

impl Config {
    /// Builds the settings as [`Client::from_env`] does, but reads variables through `lookup`.
    pub fn from_variables(lookup: impl Fn(&str) -> Option<OsString>) -> Result<Self, EnvironmentError> {
        Context::from_variables(lookup)?.read_config()
    }
}

impl Context {
    /// Builds a context from the variables that `lookup` returns. kvctl's selected context supplies the missing values.
    fn from_variables(lookup: impl Fn(&str) -> Option<OsString>) -> Result<Self, EnvironmentError> {
        let path = |name: &str| lookup(name).filter(|value| !value.is_empty()).map(PathBuf::from);
        let endpoints = parse_endpoint_list(&lookup("KVCTL_ENDPOINT").unwrap_or_default().to_string_lossy());

        let context = match (path("KVCTL_CA_FILE"), path("KVCTL_TOKEN_FILE")) {
            (Some(_), None) => {
                return Err(EnvironmentError::Incomplete(
                    "KVCTL_CA_FILE is set, so set KVCTL_TOKEN_FILE too".to_owned(),
                ));
            }
            (Some(ca_file), Some(token_file)) if !endpoints.is_empty() => Context { endpoints, ca_file, token_file },
            (ca_file, token_file) => {
                let selected = selected_context(path)?;

                // The system's roots accept any public host, so the context's token could leak to a foreign endpoint.
                let is_known = |url: &String| selected.endpoints.iter().any(|known| known == url.trim_end_matches('/'));
                let has_foreign_endpoint = !endpoints.iter().all(is_known);
                let trusts_system_roots = !matches!(Trust::parse(&selected.ca_file), Trust::File(_));
                let uses_context_token = token_file.is_none();
                if trusts_system_roots && uses_context_token && has_foreign_endpoint {
                    let message = "the context trusts the system's roots, so other endpoints need KVCTL_TOKEN_FILE";
                    return Err(EnvironmentError::Incomplete(message.to_owned()));
                }

                Context {
                    endpoints: if endpoints.is_empty() { selected.endpoints } else { endpoints },
                    ca_file: ca_file.unwrap_or(selected.ca_file),
                    token_file: token_file.unwrap_or(selected.token_file),
                }
            }
        };
        Ok(context)
    }

    fn read_config(&self) -> Result<Config, EnvironmentError> {
        let token = String::from_utf8_lossy(&read(&self.token_file)?).trim().to_owned();
        let trust = Trust::parse(&self.ca_file);
        let ca_pem = trust.to_pem(&trust.file().map(read).transpose()?.unwrap_or_default());
        Ok(Config::new(self.endpoints.clone(), ca_pem, Some(token)))
    }
}

/// Splits a list at commas and spaces, and adds `https://` to each endpoint that has no scheme.
fn parse_endpoint_list(list: &str) -> Vec<String> {
    let to_url = |text: &str| if text.contains("://") { text.to_owned() } else { format!("https://{text}") };
    list.split([',', ' ']).filter(|text| !text.is_empty()).map(to_url).collect()
}

/// Reads the context that kvctl would use. `variable` returns the value of an environment variable.
fn selected_context(variable: impl Fn(&str) -> Option<PathBuf>) -> Result<Context, EnvironmentError> {
    let missing = |what: &str| {
        let advice = "select a context with kvctl, or set KVCTL_ENDPOINT, KVCTL_CA_FILE and KVCTL_TOKEN_FILE";
        EnvironmentError::Incomplete(format!("{what}; {advice}"))
    };

    let data_home = variable("XDG_DATA_HOME")
        .filter(|path| path.is_absolute())
        .or_else(|| Some(variable("HOME")?.join(".local/share")));
    let state_dir = variable("KVCTL_STATE_DIR").or(data_home.map(|home| home.join("kvctl")));
    let expected_file = state_dir.map(|dir| dir.join("contexts.json"));
    let file = expected_file.filter(|file| file.exists()).ok_or_else(|| missing("no cluster is selected"))?;

    let parsed = serde_json::from_slice::<Contexts>(&read(&file)?);
    let mut saved = parsed.map_err(|error| EnvironmentError::File { path: file, reason: error.to_string() })?;
    let name = variable("KVCTL_CONTEXT").map(|name| name.to_string_lossy().into_owned()).or(saved.current);
    let name = name.ok_or_else(|| missing("no cluster is selected"))?;
    saved.contexts.remove(&name).ok_or_else(|| missing(&format!("there is no context {name:?}")))
}

fn read(path: &Path) -> Result<Vec<u8>, EnvironmentError> {
    text_file::read_bytes(path, MAX_FILE_BYTES)
        .map_err(|error| EnvironmentError::File { path: path.to_owned(), reason: error.to_string() })
}
