//! Resolves kvctl's settings from flags, then the environment, then the XDG defaults.
//!
//! Only this module reads settings from the environment. It touches no file; writers create missing directories.

pub(crate) mod endpoint;
pub(crate) mod output;

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

use self::endpoint::ConnectionOverrides;
use self::output::{Color, OutputFormat, OutputMode};
use crate::advice::{HintEnvironment, quote_path};
use crate::context::selection::SelectionInput;
use crate::error::CommandError;
use crate::shell::shell_quote;
use crate::units;

/// The speed-up factor at which waits for AWS take their real time.
const NO_SPEEDUP: f64 = 1.0;
/// Stands in for the state directory of a run that needs none.
const PLACEHOLDER_STATE_DIR: &str = "/nonexistent/kvctl";

/// Options of every command.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Global options")]
pub struct GlobalArgs {
    /// Directory for cluster state and contexts [env: KVCTL_STATE_DIR] [default: kvctl in the XDG data directory]
    #[arg(long, global = true, value_name = "DIR")]
    pub state_dir: Option<PathBuf>,
    /// Context (cluster) to use [env: KVCTL_CONTEXT] [default: the current one]
    #[arg(long, global = true, value_name = "NAME")]
    pub context: Option<String>,
    /// API endpoints to use instead of the context's: https://host:port, separated by commas [env: KVCTL_ENDPOINT]
    #[arg(long, global = true, hide_short_help = true, value_name = "URL", value_delimiter = ',', value_parser = endpoint::parse_endpoint)]
    pub endpoint: Vec<String>,
    /// CA certificate of the cluster at --endpoint; `system` for the system's roots, `system:FILE` for both [env: KVCTL_CA_FILE]
    #[arg(long, global = true, hide_short_help = true, value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
    /// File that contains the API token [env: KVCTL_TOKEN_FILE]
    #[arg(long, global = true, hide_short_help = true, value_name = "FILE")]
    pub token_file: Option<PathBuf>,
    /// How long to wait if another command holds the cluster's lock [default: 0s]
    #[arg(long, global = true, hide_short_help = true, value_name = "DURATION", value_parser = units::parse_duration_arg)]
    pub lock_timeout: Option<Duration>,
    /// Change a cluster in AWS even if the bucket for its lock cannot be created; only if you work alone
    #[arg(long, global = true, hide_short_help = true)]
    pub without_lock: bool,
    /// Output format: table, json or jsonl
    #[arg(short, long, global = true, value_enum, value_name = "FORM", default_value_t, hide_possible_values = true)]
    pub output: OutputFormat,
    /// Answer yes to all confirmation prompts
    #[arg(short, long, global = true)]
    pub yes: bool,
    /// Do not print progress or hints
    #[arg(short, long, global = true)]
    pub quiet: bool,
    /// On a terminal, list every resource, finding and step, as in a pipe
    #[arg(short, long, global = true, hide_short_help = true)]
    pub verbose: bool,
    /// Colour: auto (honours NO_COLOR), always or never
    #[arg(long, global = true, value_enum, value_name = "WHEN", default_value_t, hide_possible_values = true)]
    pub color: Color,
}

/// Settings of one run.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The directory with the contexts and the state of all clusters.
    pub state_dir: PathBuf,
    /// The state directory and connection flags that suggested commands must repeat, with their values.
    pub repeated: Vec<(&'static str, String)>,
    /// Whether `KVCTL_STATE_DIR` or `XDG_DATA_HOME` is set.
    pub(crate) is_state_dir_from_variable: bool,
    /// The requested context; `None` means the current one.
    pub context: Option<String>,
    /// `KVCTL_CONTEXT`, which also applies to suggested commands.
    pub shell_context: Option<String>,
    /// The value of `--context`.
    pub(crate) context_flag: Option<String>,
    /// The connection variables. They apply to suggested commands even if `--context` overrides them for this one.
    pub(crate) shell_reach: endpoint::ConnectionEnv,
    /// Overrides of the context's connection settings.
    pub reach: ConnectionOverrides,
    /// Whether `cluster up` leaves the current context unchanged.
    pub keep_context: bool,
    /// How long to wait for the cluster's lock.
    pub(crate) lock_timeout: Option<Duration>,
    /// Whether a change in AWS may continue if the cluster can have no lock.
    pub(crate) without_lock: bool,
    /// Terminal width in columns; `None` if standard output is not a terminal.
    pub width: Option<usize>,
    /// The output mode that follows from `form`.
    pub output: OutputMode,
    /// The value of `--output`, including the formats that only `verify` has.
    pub form: OutputFormat,
    /// Whether confirmation prompts are skipped.
    pub yes: bool,
    /// Whether progress and hints are suppressed.
    pub quiet: bool,
    /// Whether a terminal gets the full output too.
    pub(crate) verbose: bool,
    /// Whether standard output may be coloured.
    pub color: bool,
    /// Whether standard error is a terminal that shows progress in place.
    pub terminal: bool,
    /// Whether the user can be prompted.
    pub interactive: bool,
    /// The directories of `PATH`.
    pub search_path: Vec<PathBuf>,
    pub aws: AwsSettings,
    /// `KVCTL_TERRAFORM`: the Terraform binary. `None` means the search path.
    pub terraform: Option<PathBuf>,
    /// `KVCTL_ANSIBLE`: the `ansible-playbook` binary. `None` means the search path.
    pub ansible: Option<PathBuf>,
}

/// The AWS settings that kvctl reads itself. The SDK resolves the region, profile, credentials and endpoints.
#[derive(Debug, Clone, PartialEq)]
pub struct AwsSettings {
    /// `AWS_CA_BUNDLE`: certificates to trust besides the system's.
    pub ca_bundle: Option<PathBuf>,
    /// `AWS_ENDPOINT_URL`. The SDK and Terraform read it themselves; to kvctl it indicates that this is not real AWS.
    pub endpoint: Option<String>,
    /// `KVCTL_AWS_LOOPBACK_ONLY`: nothing may be sent to another machine. For tests.
    pub loopback_only: bool,
    /// `KVCTL_AWS_RATE`: maximum calls per second.
    pub rate: Option<f64>,
    /// `KVCTL_AWS_CALL_TIMEOUT`: timeout of one call.
    pub call_timeout: Option<Duration>,
    /// `KVCTL_AWS_HASTE`: the factor by which tests speed up waits. Always 1 unless `loopback_only` is set.
    pub haste: f64,
    /// `KVCTL_TERRAFORM_AWS_PROVIDER`: the version of Terraform's AWS provider, if not the embedded one.
    pub terraform_provider: Option<String>,
}

impl Default for AwsSettings {
    fn default() -> Self {
        Self {
            ca_bundle: None,
            endpoint: None,
            loopback_only: false,
            rate: None,
            call_timeout: None,
            haste: NO_SPEEDUP,
            terraform_provider: None,
        }
    }
}

impl AwsSettings {
    /// The variables that a scheduled backup needs to reach the same account, as `NAME=value`. None is a secret.
    pub(crate) fn variables(&self) -> Vec<OsString> {
        let assignment = |name: &str, value: OsString| [OsString::from(name), value].join(std::ffi::OsStr::new("="));
        let mut variables = Vec::new();
        for name in ["AWS_PROFILE", "AWS_REGION", "AWS_DEFAULT_REGION", "AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3"] {
            if let Some(value) = std::env::var_os(name) {
                variables.push(assignment(name, value));
            }
        }

        // The service has another working directory, so its paths must be absolute.
        let files = [
            ("AWS_CONFIG_FILE", std::env::var_os("AWS_CONFIG_FILE")),
            ("AWS_SHARED_CREDENTIALS_FILE", std::env::var_os("AWS_SHARED_CREDENTIALS_FILE")),
            ("AWS_CA_BUNDLE", self.ca_bundle.clone().map(OsString::from)),
        ];
        for (name, path) in files {
            if let Some(path) = path
                && let Ok(path) = std::path::absolute(path)
            {
                variables.push(assignment(name, path.into_os_string()));
            }
        }
        variables
    }
}

/// The environment, as far as settings depend on it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Environment {
    /// `KVCTL_STATE_DIR`.
    pub state_dir: Option<PathBuf>,
    /// `KVCTL_CONTEXT`.
    pub context: Option<String>,
    /// `KVCTL_ENDPOINT`, `KVCTL_CA_FILE`, `KVCTL_TOKEN_FILE`.
    pub reach: endpoint::ConnectionEnv,
    /// `XDG_DATA_HOME`.
    pub data_home: Option<PathBuf>,
    /// `HOME`.
    pub home: Option<PathBuf>,
    /// `NO_COLOR` is set and not empty (no-color.org).
    pub no_color: bool,
    /// `TERM` is `dumb`.
    pub dumb: bool,
    /// `PATH`.
    pub path: Vec<PathBuf>,
    /// `AWS_CA_BUNDLE`.
    pub aws_ca_bundle: Option<PathBuf>,
    /// `AWS_ENDPOINT_URL`.
    pub aws_endpoint: Option<String>,
    /// `KVCTL_TERRAFORM_AWS_PROVIDER`.
    pub terraform_provider: Option<String>,
    /// `KVCTL_TERRAFORM`.
    pub terraform: Option<PathBuf>,
    /// `KVCTL_ANSIBLE`.
    pub ansible: Option<PathBuf>,
    /// `KVCTL_AWS_LOOPBACK_ONLY` is set and not empty.
    pub aws_loopback_only: bool,
    /// `KVCTL_AWS_RATE`.
    pub aws_rate: Option<String>,
    /// `KVCTL_AWS_CALL_TIMEOUT`.
    pub aws_call_timeout: Option<String>,
    /// `KVCTL_AWS_HASTE`.
    pub aws_haste: Option<String>,
    /// Standard input, output and error are terminals.
    pub terminals: [bool; 3],
    /// Width of the terminal on standard output, in columns.
    pub width: Option<usize>,
}

impl Environment {
    /// Lets a command that uses no state run without a home directory.
    pub(crate) fn forgo_state_dir(&mut self) {
        self.state_dir = Some(PathBuf::from(PLACEHOLDER_STATE_DIR));
    }

    /// Reads the environment of this process.
    #[must_use]
    pub(crate) fn of_process() -> Self {
        use std::io::IsTerminal;
        let non_empty_var = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty());
        let string_var = |name: &str| non_empty_var(name).and_then(|value| value.into_string().ok());
        let path_var = |name: &str| non_empty_var(name).map(PathBuf::from);

        Self {
            state_dir: path_var("KVCTL_STATE_DIR"),
            context: string_var("KVCTL_CONTEXT"),
            reach: endpoint::ConnectionEnv {
                endpoint: string_var("KVCTL_ENDPOINT"),
                ca_file: path_var("KVCTL_CA_FILE"),
                token_file: path_var("KVCTL_TOKEN_FILE"),
            },
            data_home: path_var("XDG_DATA_HOME"),
            home: path_var("HOME"),
            no_color: non_empty_var("NO_COLOR").is_some(),
            dumb: non_empty_var("TERM").is_some_and(|term| term == "dumb"),
            path: non_empty_var("PATH").map(|path| std::env::split_paths(&path).collect()).unwrap_or_default(),
            aws_ca_bundle: path_var("AWS_CA_BUNDLE"),
            aws_endpoint: string_var("AWS_ENDPOINT_URL"),
            terraform_provider: string_var("KVCTL_TERRAFORM_AWS_PROVIDER"),
            terraform: path_var("KVCTL_TERRAFORM"),
            ansible: path_var("KVCTL_ANSIBLE"),
            aws_loopback_only: non_empty_var("KVCTL_AWS_LOOPBACK_ONLY").is_some(),
            aws_rate: string_var("KVCTL_AWS_RATE"),
            aws_call_timeout: string_var("KVCTL_AWS_CALL_TIMEOUT"),
            aws_haste: string_var("KVCTL_AWS_HASTE"),
            terminals: [
                std::io::stdin().is_terminal(),
                std::io::stdout().is_terminal(),
                std::io::stderr().is_terminal(),
            ],
            width: terminal_size::terminal_size_of(std::io::stdout()).map(|(width, _)| usize::from(width.0)),
        }
    }
}

impl Settings {
    /// Resolves the settings of one run.
    ///
    /// # Errors
    /// There is neither a home directory nor an explicit state directory, or a variable is invalid.
    pub(crate) fn resolve(global: &GlobalArgs, environment: &Environment) -> Result<Self, CommandError> {
        let [stdin_is_terminal, stdout_is_terminal, stderr_is_terminal] = environment.terminals;
        let overrides = ConnectionOverrides::resolve(global, &environment.reach)?;
        let state_dir = resolve_state_dir(global, environment, &overrides)?;

        let color = match global.color {
            Color::Always => true,
            Color::Never => false,
            Color::Auto => stdout_is_terminal && !environment.no_color && !environment.dumb,
        };

        let state_dir_flag = global.state_dir.as_ref().map(|dir| ("state-dir", quote_path(dir)));
        let flags_for_suggested_commands =
            state_dir_flag.into_iter().chain(endpoint::connection_flags(global)).collect();
        Ok(Self {
            state_dir,
            repeated: flags_for_suggested_commands,
            is_state_dir_from_variable: environment.state_dir.is_some() || environment.data_home.is_some(),
            context: global.context.clone().or_else(|| environment.context.clone()),
            shell_context: environment.context.clone(),
            context_flag: global.context.clone(),
            shell_reach: environment.reach.clone(),
            reach: overrides,
            keep_context: false,
            lock_timeout: global.lock_timeout,
            without_lock: global.without_lock,
            width: if stdout_is_terminal { environment.width } else { None },
            output: global.output.output(),
            form: global.output,
            yes: global.yes,
            quiet: global.quiet,
            verbose: global.verbose,
            color,
            terminal: stderr_is_terminal && !environment.dumb,
            interactive: stdin_is_terminal && stderr_is_terminal,
            search_path: environment.path.clone(),
            aws: aws_settings(environment)?,
            terraform: environment.terraform.clone(),
            ansible: environment.ansible.clone(),
        })
    }

    /// Returns the global options and the variables that affect the choice of a cluster.
    pub(crate) fn selection_input(&self) -> SelectionInput<'_> {
        // Commands change `context` to stay on their cluster. Unlike the flag, that does not override an endpoint.
        let context = self.context.as_deref();
        SelectionInput {
            context_flag: if self.context_flag.is_some() { context } else { None },
            context_variable: context,
            has_endpoint_flag: self.reach.typed,
            has_endpoint_variable: !self.reach.typed && !self.reach.endpoints.is_empty(),
            ..SelectionInput::default()
        }
    }

    /// Returns what a suggested command inherits from the shell, and what it must repeat.
    pub(crate) fn hint_environment(&self) -> HintEnvironment {
        let endpoint::ConnectionEnv { endpoint, ca_file, token_file } = &self.shell_reach;
        HintEnvironment {
            options: self.repeated.clone(),
            context_flag: self.context_flag.clone(),
            context_variable: self.shell_context.clone(),
            has_endpoint_variable: endpoint.is_some(),
            has_credential_variable: ca_file.is_some() || token_file.is_some(),
            must_name_cluster: false,
        }
    }

    /// Like [`Self::hint_environment`], for a command that is pasted into a terminal without this one's variables.
    pub(crate) fn hint_environment_elsewhere(&self) -> HintEnvironment {
        let endpoint::ConnectionEnv { endpoint, ca_file, token_file } = &self.shell_reach;
        let mut from_variables =
            vec![("state-dir", self.is_state_dir_from_variable.then(|| quote_path(&self.state_dir)))];
        // `--context` overrides the connection variables.
        if self.context_flag.is_none() {
            from_variables.push(("endpoint", endpoint.as_deref().map(shell_quote)));
            from_variables.push(("ca-file", ca_file.as_deref().map(quote_path)));
            from_variables.push(("token-file", token_file.as_deref().map(quote_path)));
        }

        let mut options = self.repeated.clone();
        from_variables.retain(|(name, _)| options.iter().all(|(flag, _)| flag != name));
        options.extend(from_variables.into_iter().filter_map(|(name, value)| Some((name, value?))));
        let must_name_cluster = self.shell_context.is_some();
        HintEnvironment { options, context_flag: self.context.clone(), must_name_cluster, ..HintEnvironment::default() }
    }
}

/// Returns the state directory from the flag, the environment or the default location, in that order.
fn resolve_state_dir(
    global: &GlobalArgs,
    environment: &Environment,
    overrides: &ConnectionOverrides,
) -> Result<PathBuf, CommandError> {
    // A cron job or a container may have no home, and needs no state if it names everything about its cluster.
    let needs_no_state =
        !overrides.endpoints.is_empty() && overrides.ca_file.is_some() && overrides.token_file.is_some();
    let named_dir = global.state_dir.as_ref().or(environment.state_dir.as_ref());
    let state_dir = match named_dir.cloned().or_else(|| default_state_dir(environment)) {
        Some(dir) => dir,
        None if needs_no_state => PathBuf::from(PLACEHOLDER_STATE_DIR),
        None => {
            return Err(CommandError::usage("cannot find a home directory for kvctl's state")
                .hint("use --state-dir DIR, or set KVCTL_STATE_DIR"));
        }
    };

    // The path must be absolute, because daemons outlive this process and its working directory.
    Ok(std::path::absolute(&state_dir).unwrap_or(state_dir))
}

fn aws_settings(environment: &Environment) -> Result<AwsSettings, CommandError> {
    let speedup = environment.aws_haste.as_deref().map_or(Ok(NO_SPEEDUP), parse_speedup)?;
    let terraform_provider = environment.terraform_provider.as_deref().map(parse_provider_version).transpose()?;
    let rate = environment.aws_rate.as_deref().map(parse_rate).transpose()?;
    let call_timeout = environment.aws_call_timeout.as_deref().map(parse_timeout).transpose()?;

    Ok(AwsSettings {
        terraform_provider,
        // Only tests against a mock on this machine may shorten the waits for AWS.
        haste: if environment.aws_loopback_only { speedup } else { NO_SPEEDUP },
        ca_bundle: environment.aws_ca_bundle.clone(),
        endpoint: environment.aws_endpoint.clone(),
        loopback_only: environment.aws_loopback_only,
        rate,
        call_timeout,
    })
}

fn parse_speedup(text: &str) -> Result<f64, CommandError> {
    let speedup = text.parse().ok().filter(|speedup: &f64| (1.0..=1000.0).contains(speedup));
    speedup.ok_or_else(|| invalid_with_example("KVCTL_AWS_HASTE", text, "1"))
}

fn parse_provider_version(text: &str) -> Result<String, CommandError> {
    let is_version = text.split('.').count() == 3 && text.split('.').all(|number| number.parse::<u16>().is_ok());
    if is_version {
        Ok(text.to_owned())
    } else {
        Err(invalid_with_example("KVCTL_TERRAFORM_AWS_PROVIDER", text, "6.46.0"))
    }
}

fn parse_rate(text: &str) -> Result<f64, CommandError> {
    let rate = text.parse().ok().filter(|rate: &f64| rate.is_finite() && *rate > 0.0);
    rate.ok_or_else(|| invalid_with_example("KVCTL_AWS_RATE", text, "20"))
}

fn parse_timeout(text: &str) -> Result<Duration, CommandError> {
    units::parse_duration_arg(text).map_err(|_| invalid_with_example("KVCTL_AWS_CALL_TIMEOUT", text, "30s"))
}

fn invalid_with_example(name: &str, value: &str, example: &str) -> CommandError {
    CommandError::usage(format!("{name}={value} is not valid")).hint(format!("for example {name}={example}"))
}

/// The XDG base directory rule: relative values are ignored.
fn default_state_dir(environment: &Environment) -> Option<PathBuf> {
    let data = environment.data_home.clone().filter(|path| path.is_absolute());
    let data = data.or_else(|| Some(environment.home.as_ref()?.join(".local/share")))?;
    Some(data.join("kvctl"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_win_over_environment_over_defaults() {
        let check = |flag: Option<&str>, environment: Environment, expected: Option<&str>| {
            let global = GlobalArgs { state_dir: flag.map(PathBuf::from), ..GlobalArgs::default() };
            let resolved = Settings::resolve(&global, &environment).ok().map(|settings| settings.state_dir);
            assert_eq!(resolved, expected.map(PathBuf::from));
        };
        let home = Environment { home: Some("/people/me".into()), ..Environment::default() };
        check(None, Environment::default(), None);
        check(None, home.clone(), Some("/people/me/.local/share/kvctl"));
        let xdg = Environment { data_home: Some("/data".into()), ..home };
        check(None, xdg.clone(), Some("/data/kvctl"));
        check(
            None,
            Environment { data_home: Some("relative".into()), ..xdg.clone() },
            Some("/people/me/.local/share/kvctl"),
        );
        let named = Environment { state_dir: Some("/state".into()), ..xdg };
        check(None, named.clone(), Some("/state"));
        check(Some("/flag"), named, Some("/flag"));
    }

    #[test]
    fn auto_colour_needs_a_terminal_and_respects_no_color() {
        let check = |color: Color, stdout: bool, no_color: bool, expected: bool| {
            let global = GlobalArgs { state_dir: Some("/s".into()), color, ..GlobalArgs::default() };
            let environment = Environment { no_color, terminals: [false, stdout, false], ..Environment::default() };
            assert_eq!(Settings::resolve(&global, &environment).map(|settings| settings.color).ok(), Some(expected));
        };
        check(Color::Auto, true, false, true);
        check(Color::Auto, true, true, false);
        check(Color::Auto, false, false, false);
        check(Color::Always, false, true, true);
        check(Color::Never, true, false, false);
    }
}
