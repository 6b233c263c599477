//! Connection options from flags or the environment, which override all or part of a context.
//!
//! A token is sent only to servers that its own cluster's CA certifies. So another CA requires another token, and a
//! context's token never reaches a foreign cluster. No file is read here.

use std::path::PathBuf;

use crate::advice::quote_path;
use crate::context::{ClusterContext, REMOTE};
use crate::error::CommandError;
use crate::settings::GlobalArgs;

/// Overrides of a context's connection settings. Empty fields come from the context.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConnectionOverrides {
    /// Endpoints of nodes or of their load balancer, as `https://host:port`.
    pub endpoints: Vec<String>,
    /// PEM file of the CA that signs the endpoints' certificates.
    pub ca_file: Option<PathBuf>,
    /// File that holds the bearer token.
    pub token_file: Option<PathBuf>,
    /// Whether the endpoints came from `--endpoint` and not from the environment.
    pub typed: bool,
}

/// Parses an endpoint. The scheme defaults to `https`, the only supported one.
///
/// # Errors
/// The text is not a valid endpoint.
pub(crate) fn parse_endpoint(text: &str) -> Result<String, String> {
    let text = text.trim().trim_end_matches('/');
    let url = if text.contains("://") { text.to_owned() } else { format!("https://{text}") };
    let invalid = || format!("{text:?} is not a valid endpoint; expected a URL such as https://10.0.1.11:8080");
    let uri: http::Uri = url.parse().map_err(|_| invalid())?;
    // Without a scheme a port is required, because a bare word is ambiguous. With one, the port defaults to 443.
    let has_port_or_scheme = uri.port().is_some() || text.contains("://");
    let is_https_origin =
        uri.scheme_str() == Some("https") && uri.host().is_some() && uri.path() == "/" && uri.query().is_none();
    if is_https_origin && has_port_or_scheme { Ok(url) } else { Err(invalid()) }
}

/// Returns the error that asks for the missing ones among the `(option, is_given)` pairs.
fn incomplete_options_error(options: &[(&str, bool)]) -> CommandError {
    let missing: Vec<&str> = options.iter().filter(|(_, is_given)| !is_given).map(|(option, _)| *option).collect();
    CommandError::usage("connection options are incomplete, and no context is selected")
        .hint(format!("add {}", missing.join(" and ")))
        .hint("or save them as a context: kvctl context add NAME --endpoint URL --ca-file FILE --token-file FILE")
}

impl ConnectionOverrides {
    /// Reads the flags, and falls back to the environment. With `--context`, the environment is ignored.
    ///
    /// # Errors
    /// `KVCTL_ENDPOINT` is invalid.
    pub(crate) fn resolve(global: &GlobalArgs, env: &ConnectionEnv) -> Result<Self, CommandError> {
        let env = if global.context.is_some() { &ConnectionEnv::default() } else { env };
        let env_list = env.endpoint.as_deref().unwrap_or_default();
        let env_endpoints = env_list
            .split([',', ' '])
            .filter(|text| !text.is_empty())
            .map(parse_endpoint)
            .collect::<Result<Vec<_>, _>>()
            .map_err(|error| CommandError::usage(format!("KVCTL_ENDPOINT: {error}")))?;

        let has_endpoint_flag = !global.endpoint.is_empty();
        Ok(Self {
            endpoints: if has_endpoint_flag { global.endpoint.clone() } else { env_endpoints },
            ca_file: global.ca_file.clone().or_else(|| env.ca_file.clone()),
            token_file: global.token_file.clone().or_else(|| env.token_file.clone()),
            typed: has_endpoint_flag,
        })
    }

    /// Whether there are no overrides.
    #[must_use]
    pub(crate) fn is_empty(&self) -> bool {
        self.endpoints.is_empty() && self.ca_file.is_none() && self.token_file.is_none()
    }

    /// Applies the overrides to a context, if there is one. Returns the resulting name and context.
    ///
    /// # Errors
    /// The endpoint, CA or token is missing.
    pub(crate) fn apply_to(
        &self,
        context: Option<(&str, &ClusterContext)>,
    ) -> Result<(String, ClusterContext), CommandError> {
        let base = context.map(|(_, context)| context);
        if self.token_file.is_none() {
            self.check_context_token_is_safe(base)?;
        }

        let standalone = self.standalone_context(base)?;

        match context {
            // With the context's own CA this is still the context's cluster, so it keeps its name.
            Some((name, context)) if self.ca_file.is_none() => {
                let mut merged = ClusterContext { cluster: context.cluster.clone(), ..standalone };
                if self.endpoints.is_empty() {
                    // The provider's details apply only to the context's own endpoints.
                    merged.provider.clone_from(&context.provider);
                    merged.aws.clone_from(&context.aws);
                }
                Ok((name.to_owned(), merged))
            }
            _ => Ok((standalone.cluster.clone(), standalone)),
        }
    }

    /// Builds a context from the overrides. `base` supplies the endpoints, CA or token that they leave out.
    fn standalone_context(&self, base: Option<&ClusterContext>) -> Result<ClusterContext, CommandError> {
        let endpoints = if self.endpoints.is_empty() {
            base.map(|context| context.endpoints.clone()).unwrap_or_default()
        } else {
            self.endpoints.clone()
        };
        let ca_file = self.ca_file.clone().or_else(|| base.map(|context| context.ca_file.clone()));
        let token_file = self.token_file.clone().or_else(|| base.map(|context| context.token_file.clone()));
        let (Some(ca_file), Some(token_file), Some(first_endpoint)) = (&ca_file, &token_file, endpoints.first()) else {
            return Err(incomplete_options_error(&[
                ("--endpoint URL", !endpoints.is_empty()),
                ("--ca-file FILE", ca_file.is_some()),
                ("--token-file FILE", token_file.is_some()),
            ]));
        };

        // A cluster without a context is known only by its API, and is named after its first endpoint.
        let host = first_endpoint.trim_start_matches("https://").to_owned();
        Ok(ClusterContext {
            provider: REMOTE.to_owned(),
            cluster: host,
            ca_file: kvclient::Trust::parse(ca_file).to_setting(),
            token_file: std::path::absolute(token_file).unwrap_or_else(|_| token_file.clone()),
            aws: None,
            endpoints,
        })
    }

    /// Refuses overrides with which the token of the context could reach another cluster.
    fn check_context_token_is_safe(&self, context: Option<&ClusterContext>) -> Result<(), CommandError> {
        if self.ca_file.is_some() {
            return Err(CommandError::usage("--ca-file needs a matching token")
                .hint("a context's token is never sent to another cluster; add --token-file FILE"));
        }

        let Some(context) = context else { return Ok(()) };
        let trusts_system_roots = !matches!(kvclient::Trust::parse(&context.ca_file), kvclient::Trust::File(_));
        let has_foreign_endpoint = self.endpoints.iter().any(|endpoint| !context.endpoints.contains(endpoint));
        if trusts_system_roots && has_foreign_endpoint {
            return Err(CommandError::usage("the context trusts the system's roots, which certify any public server")
                .hint("its token is sent only to its own endpoints; add --token-file FILE"));
        }
        Ok(())
    }
}

/// The environment variables that override connection settings.
#[derive(Debug, Clone, Default)]
pub(crate) struct ConnectionEnv {
    /// The endpoint override, from `KVCTL_ENDPOINT`.
    pub endpoint: Option<String>,
    /// The CA certificate file, from `KVCTL_CA_FILE`.
    pub ca_file: Option<PathBuf>,
    /// The bearer token file, from `KVCTL_TOKEN_FILE`.
    pub token_file: Option<PathBuf>,
}

/// The token file of a connection without a token. Every context names a file, and this one is always there and empty.
const NO_TOKEN_FILE: &str = "/dev/null";

/// Lets a command that sends no token of its own connect with only an endpoint and a CA.
///
/// A connection given by flags or variables is refused without a token file, so this supplies an empty one. A saved
/// context already names its file, and is left alone.
pub(crate) fn make_token_optional(global: &mut GlobalArgs, env: &ConnectionEnv) {
    let has_flags = !global.endpoint.is_empty() || global.ca_file.is_some();
    let has_variables = global.context.is_none() && (env.endpoint.is_some() || env.ca_file.is_some());
    if has_flags || has_variables {
        global.token_file.get_or_insert_with(|| NO_TOKEN_FILE.into());
    }
}

/// Returns the connection flags that suggested commands must repeat.
#[must_use]
pub(crate) fn connection_flags(global: &GlobalArgs) -> Vec<(&'static str, String)> {
    let mut flags = Vec::new();
    if !global.endpoint.is_empty() {
        flags.push(("endpoint", global.endpoint.join(",")));
    }
    if let Some(path) = &global.ca_file {
        flags.push(("ca-file", quote_path(path)));
    }
    if let Some(path) = &global.token_file {
        flags.push(("token-file", quote_path(path)));
    }
    flags
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_endpoints_with_or_without_scheme() {
        let check =
            |text: &str, expected: Option<&str>| assert_eq!(parse_endpoint(text).ok().as_deref(), expected, "{text}");
        check("https://10.0.1.11:8080", Some("https://10.0.1.11:8080"));
        check("https://kv.example.com/", Some("https://kv.example.com"));
        check("10.0.1.11:8080", Some("https://10.0.1.11:8080"));
        check("[::1]:8080", Some("https://[::1]:8080"));
        for bad in ["", "prod", "http://10.0.1.11:8080", "https://h:1/v1/kv", "https://h:1?x=1", "https://", "a b:1"] {
            check(bad, None);
        }
    }

    fn reach(endpoint: &str, ca_file: &str, token_file: &str) -> ConnectionOverrides {
        let path = |text: &str| (!text.is_empty()).then(|| PathBuf::from(text));
        let endpoints = if endpoint.is_empty() { Vec::new() } else { vec![endpoint.to_owned()] };
        ConnectionOverrides { endpoints, ca_file: path(ca_file), token_file: path(token_file), typed: true }
    }

    fn reported(reach: &ConnectionOverrides, context: Option<&ClusterContext>) -> String {
        match reach.apply_to(context.map(|context| ("prod", context))) {
            Ok((name, resolved)) => format!(
                "{name} ({}): {} {} {}",
                resolved.provider,
                resolved.endpoints.join(" "),
                resolved.ca_file.display(),
                resolved.token_file.display()
            ),
            Err(error) => error.render(),
        }
    }

    #[test]
    fn context_token_is_never_used_with_another_ca() {
        let context = ClusterContext {
            provider: "hosts".to_owned(),
            cluster: "prod".to_owned(),
            endpoints: vec!["https://a:1".to_owned()],
            ca_file: "/prod/ca".into(),
            token_file: "/prod/token".into(),
            aws: None,
        };
        let check = |named: (&str, &str, &str), expected: &str| {
            assert_eq!(reported(&reach(named.0, named.1, named.2), Some(&context)), expected);
        };
        check(("https://b:1", "", ""), "prod (remote): https://b:1 /prod/ca /prod/token");
        check(("", "", "/guest"), "prod (hosts): https://a:1 /prod/ca /guest");
        check(("https://c:1", "/c/ca", "/c/token"), "c:1 (remote): https://c:1 /c/ca /c/token");
        insta::assert_snapshot!(reported(&reach("https://c:1", "/c/ca", ""), Some(&context)), @r"
        error: --ca-file needs a matching token
               a context's token is never sent to another cluster; add --token-file FILE
        ");
        insta::assert_snapshot!(reported(&reach("https://c:1", "", ""), None), @r"
        error: connection options are incomplete, and no context is selected
               add --ca-file FILE and --token-file FILE
               or save them as a context: kvctl context add NAME --endpoint URL --ca-file FILE --token-file FILE
        ");
    }

    #[test]
    fn options_win_over_the_environment() {
        let env =
            ConnectionEnv { endpoint: Some("a:1, b:2".to_owned()), ca_file: Some("/ca".into()), token_file: None };
        let resolved = |global: GlobalArgs| ConnectionOverrides::resolve(&global, &env).expect("endpoints");
        assert_eq!(resolved(GlobalArgs::default()).endpoints, ["https://a:1", "https://b:2"]);
        let typed = resolved(GlobalArgs { endpoint: vec!["https://c:3".to_owned()], ..GlobalArgs::default() });
        assert_eq!((typed.endpoints, typed.ca_file), (vec!["https://c:3".to_owned()], Some("/ca".into())));
        assert!(resolved(GlobalArgs { context: Some("prod".to_owned()), ..GlobalArgs::default() }).is_empty());
        let wrong = ConnectionEnv { endpoint: Some("prod".to_owned()), ..ConnectionEnv::default() };
        assert!(ConnectionOverrides::resolve(&GlobalArgs::default(), &wrong).is_err());
    }
}
