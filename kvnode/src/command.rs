//! Runs the command line and returns an exit code. Only this module prints, and it formats error chains.
//!
//! Exit codes: 0 done (also after SIGTERM), 1 the node could not start or had to stop, 2 bad flags or configuration.
//! Once the node runs, all output goes through other threads, so a stalled reader cannot block the node.
//! `advertise` detects the address of a node that listens on a wildcard, `health` probes a running node, and
//! `unwritable` says how to fix a directory that cannot be written.

mod advertise;
mod health;
mod unwritable;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::ffi::OsString;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser as _;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

use crate::api::audit;
use crate::api::tokens::{self, Entry, Role, Terms, Token};
use crate::runtime::log::AsyncLog;
use crate::runtime::{clock, descriptors, log_file, memory};
use crate::{credentials, server};
use config::environment::{CONFIG_VARIABLE, SettingVariables};
use config::flags::{Action, CommandLine, HealthFlags, MakeCredentials, MakeToken, RunFlags};
use config::raw::{ConfigError, RawSettings, SettingLocation};
use config::{Config, LogSettings, file, log_filter, parse};

const FILTER_MISTAKES_TARGET: &str = "kvnode::log_filter";
/// Exit code for bad flags or configuration.
const USAGE_EXIT_CODE: u8 = 2;
/// Largest configuration file: a thousand times the usual size.
const MAX_CONFIG_BYTES: u64 = 1 << 20;
/// Maximum wait for the log to be flushed at exit.
const LOG_FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum wait for the runtime's threads at exit. A DNS lookup cannot be cancelled, and may take much longer.
const RUNTIME_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// Parses the arguments and runs the command.
pub fn run(arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let line = match CommandLine::try_parse_from(arguments) {
        Ok(line) => line,
        Err(error) => {
            // This includes `--help` and `--version`; clap picks the stream. Ignore a closed pipe.
            drop(error.print());
            return ExitCode::from(if error.use_stderr() { USAGE_EXIT_CODE } else { 0 });
        }
    };
    match line.action {
        Some(Action::CheckConfig(flags)) => match read_config(*flags) {
            Ok(config) => check_config(&config),
            Err(errors) => report_config_errors(&errors),
        },
        Some(Action::MakeCredentials(make)) => make_credentials(&make),
        Some(Action::MakeToken(make)) => make_token(&make),
        Some(Action::Health(flags)) => check_health(&flags),
        None => match read_config(line.run) {
            Ok(config) => serve(config),
            Err(errors) => report_config_errors(&errors),
        },
    }
}

fn read_config(flags: RunFlags) -> Result<Config, Vec<ConfigError>> {
    let (settings, errors) = collect_settings(flags);
    parse::parse(&settings, errors)
}

fn setting_variables() -> SettingVariables {
    SettingVariables::new(std::env::vars_os())
}

/// Reads the file, the environment and the flags, each overriding the one before.
fn collect_settings(flags: RunFlags) -> (RawSettings, Vec<ConfigError>) {
    let mut settings = RawSettings::default();
    let mut errors = Vec::new();
    let variables = setting_variables();
    let (path, place) = match &flags.config {
        Some(path) => (Some(path.clone()), SettingLocation::Flag("config".to_owned())),
        None => (variables.config_file(), SettingLocation::Variable(CONFIG_VARIABLE.to_owned())),
    };
    if let Some(path) = &path {
        let shown = path.display().to_string();
        match text_file::read(path, MAX_CONFIG_BYTES) {
            Ok(text) => file::collect_settings(&shown, &text, &mut settings, &mut errors),
            Err(error) => errors.push(ConfigError {
                place,
                setting: "config".to_owned(),
                problem: format!("cannot read {shown}: {error}"),
            }),
        }
    }
    variables.collect(&mut settings, &mut errors);
    flags.collect(&mut settings);
    (settings, errors)
}

fn print_typo_warnings() {
    for warning in setting_variables().typo_warnings() {
        print_stderr(&format!("warning: {warning}\n"));
    }
}

fn check_health(flags: &HealthFlags) -> ExitCode {
    let (settings, errors) = collect_settings(flags.node_flags());
    let address = match parse::parse_listen_api(&settings, errors) {
        Ok(address) => address,
        Err(errors) => return report_config_errors(&errors),
    };
    let runtime = build_runtime(1).map_err(|error| format!("cannot start the event loop: {error}"));
    match runtime.and_then(|runtime| runtime.block_on(health::probe(address, flags))) {
        Ok(()) => {
            print_stdout("ok\n");
            ExitCode::SUCCESS
        }
        Err(problem) => {
            print_stderr(&format!("error: {problem}\n"));
            ExitCode::FAILURE
        }
    }
}

/// Prints all configuration errors and returns the usage exit code.
fn report_config_errors(errors: &[ConfigError]) -> ExitCode {
    print_typo_warnings();
    let mut text = match errors.len() {
        1 => "error: the configuration has a problem\n".to_owned(),
        count => format!("error: the configuration has {count} problems\n"),
    };
    for error in errors {
        text.push_str(&format!("  {error}\n"));
    }
    print_stderr(&text);
    ExitCode::from(USAGE_EXIT_CODE)
}

/// Completes `check-config` by verifying the credential files of a valid configuration.
fn check_config(config: &Config) -> ExitCode {
    print_typo_warnings();
    for warning in log_filter::warnings(&config.log.filter) {
        print_stderr(&format!("warning: {warning}\n"));
    }

    let verify_node_credentials = |config| credentials::verify(config, &credentials::load(config)?);
    // Without configured files, loading would generate credentials, which a check must not do.
    let verified = if config.credentials.is_some() { verify_node_credentials(config) } else { Ok(()) };
    if let Err(error) = verified.and_then(|()| credentials::api_certificate::verify(config)) {
        print_stderr(&format!("error: {}\n", format_error_chain(&error)));
        return ExitCode::from(USAGE_EXIT_CODE);
    }

    let addresses = &config.addresses;
    // The default size assumes that the node has the machine to itself.
    let cache_bytes = config.storage.cache_bytes.unwrap_or_else(memory::cache_alone);
    let cache_mib = cache_bytes / (1024 * 1024);
    let text = format!(
        "ok: node {} in zone {}, data in {}, api {}, peers {}, gossip {}, page cache {} MiB\n",
        config.name,
        config.zone,
        config.data_dir.display(),
        addresses.listen_api,
        addresses.listen_peer,
        addresses.listen_gossip,
        cache_mib
    );
    print_stdout(&text);
    ExitCode::SUCCESS
}

fn make_credentials(make: &MakeCredentials) -> ExitCode {
    let name = match make.name.parse() {
        Ok(name) => name,
        Err(error) => {
            let error = ConfigError {
                place: SettingLocation::Flag("name".to_owned()),
                setting: "name".to_owned(),
                problem: protocol::id::IdError::to_string(&error),
            };
            return report_config_errors(&[error]);
        }
    };

    // The check comes first, because `write_credentials` creates a missing CA.
    let creates_ca = !credentials::CredentialPaths::own(&make.authority).credentials.ca_file.exists();
    match write_credentials(make, &name) {
        Ok(files) => {
            if creates_ca {
                let authority = make.authority.display();
                print_stderr(&format!("created a new CA in {authority}; no existing node or client trusts it\n"));
            }
            let credentials = &files.credentials;
            print_stdout(&format!(
                "--ca-file {} --cert-file {} --key-file {} --gossip-key-file {} --tokens-file {}\n",
                credentials.ca_file.display(),
                credentials.cert_file.display(),
                credentials.key_file.display(),
                credentials.gossip_key_file.display(),
                files.tokens.display()
            ));
            ExitCode::SUCCESS
        }
        Err(error) => {
            let advice = unwritable::advice_for_credentials(&error).unwrap_or_default();
            print_stderr(&format!("error: {}{advice}\n", format_error_chain(&error)));
            ExitCode::FAILURE
        }
    }
}

/// Writes a node's credentials to `make.out`, signed by the CA in `make.authority`, and the clients' files if they have
/// a directory. Existing credentials from another CA are replaced only with `--replace-ca`.
fn write_credentials(
    make: &MakeCredentials,
    name: &protocol::id::NodeName,
) -> Result<credentials::CredentialPaths, credentials::Error> {
    if !make.replace_ca {
        credentials::ca_change::check_same_ca(&make.authority, &make.out)?;
    }
    // The clients' token comes first, so that the node's copy of the token file has it.
    if let Some(dir) = make.client_dir.clone().or_else(|| setting_variables().client_dir()) {
        credentials::client_dir::write(&make.authority, &dir)?;
    }
    credentials::make_for_cluster(&make.authority, &make.out, name, &make.host)
}

fn make_token(make: &MakeToken) -> ExitCode {
    let (token, entry) = match new_token(make) {
        Ok(made) => made,
        Err((flag, problem)) => {
            print_stderr(&format!("error: --{flag}: {problem}\n"));
            return ExitCode::from(USAGE_EXIT_CODE);
        }
    };

    let creates_file = !make.tokens_file.exists();
    if let Err(error) = credentials::add_token(&make.tokens_file, &entry) {
        print_stderr(&format!("error: {}\n", format_error_chain(&error)));
        return ExitCode::FAILURE;
    }

    if creates_file {
        print_stderr(&format!("created {}, which has only this token\n", make.tokens_file.display()));
    }
    print_stdout(&format!("{}\n", token.secret_text()));
    print_stderr("the token is shown only once; copy the token file to every node, which loads it within seconds\n");
    ExitCode::SUCCESS
}

/// Builds a token from the flags. An error holds the invalid flag's name and the reason.
fn new_token(flags: &MakeToken) -> Result<(Token, Entry), (&'static str, String)> {
    if !tokens::is_name(&flags.name) {
        return Err(("name", tokens::LineError::Name.to_string()));
    }
    if flags.prefix.as_deref() == Some("") {
        return Err(("prefix", "must not be empty; omit it to allow all keys".to_owned()));
    }
    if let Some(mistake) = flags.prefix.as_deref().and_then(tokens::find_prefix_mistake) {
        return Err((
            "prefix",
            format!("{mistake}; if the keys do begin with this text, put it into the line by hand"),
        ));
    }
    let role = Role::from_name(&flags.role).ok_or_else(|| ("role", tokens::LineError::Role.to_string()))?;
    let rate = flags.rate.as_deref().map(tokens::parse_rate).transpose().map_err(|problem| ("rate", problem))?;
    let pacing =
        tokens::parse_pacing(flags.pacing.as_deref().unwrap_or("on")).map_err(|problem| ("pacing", problem))?;
    let now_seconds = clock::wall_micros() / 1_000_000;
    let expiry = tokens::parse_expiry(flags.expires.as_deref().unwrap_or("never"), now_seconds)
        .map_err(|problem| ("expires", problem))?;

    let terms = Terms::new(expiry, rate).with_pacing(pacing);
    let token = Token::from_random(role, rand::random());
    let entry = Entry::limited(role, &flags.name, flags.prefix.as_deref().unwrap_or_default().as_bytes(), token.hash());
    Ok((token, entry.with_terms(terms)))
}

fn serve(mut config: Config) -> ExitCode {
    // Keep all new files private, including those of the storage engine, which contain user data.
    nix::sys::stat::umask(nix::sys::stat::Mode::from_bits_truncate(0o077));

    let log = match start_log(&config.log) {
        Ok(log) => log,
        Err(problem) => {
            print_stderr(&format!("error: {problem}\n"));
            return ExitCode::from(USAGE_EXIT_CODE);
        }
    };
    log_panics(&log);

    apply_descriptor_limit(&mut config);
    disable_huge_pages();
    for warning in setting_variables().typo_warnings() {
        tracing::warn!("{warning}");
    }

    let runtime = build_runtime(config.worker_threads).map_err(|error| format!("cannot start the event loop: {error}"));
    let outcome = runtime.and_then(|runtime| {
        let outcome = runtime.block_on(run_node(config));
        runtime.shutdown_timeout(RUNTIME_SHUTDOWN_TIMEOUT);
        outcome
    });

    // The error goes through the log buffer too, so that a stalled standard error cannot delay the exit for long.
    let (error_line, exit_code) = match outcome {
        Ok(()) => (String::new(), ExitCode::SUCCESS),
        Err(problem) => (format!("error: {problem}\n"), ExitCode::FAILURE),
    };
    log.add(error_line.as_bytes());
    log.flush(LOG_FLUSH_TIMEOUT);
    exit_code
}

async fn run_node(config: Config) -> Result<(), String> {
    let follow_address = advertise::follower(&config);
    tokio::select! {
        outcome = server::run_when_configured(advertise::complete(config), print_in_background, follow_address) => {
            outcome.map_err(|error| format_error_chain(&error) + &unwritable::advice(&error).unwrap_or_default())
        }
        // This future never completes. It only logs warnings for as long as the node runs.
        () = credentials::warn_before_expiry() => Ok(()),
    }
}

/// Caps client connections so that peers and the store always have file descriptors, and logs the limit.
fn apply_descriptor_limit(config: &mut Config) {
    let desired = config.limits.max_connections;
    let limits = descriptors::raise_limit(desired);
    config.limits.max_connections = limits.clients;
    if limits.clients < desired {
        tracing::warn!(
            limit = limits.limit,
            desired,
            allowed = limits.clients,
            "the open file limit is low, so fewer clients can connect at once; raise it (ulimit -Hn, LimitNOFILE)"
        );
    } else {
        tracing::info!(limit = limits.limit, clients = limits.clients, "the open file limit is sufficient");
    }
}

/// Disables transparent huge pages. With them, the storage engine's sparse log buffers keep an idle node at 50 MiB
/// instead of 10. A failure only costs memory.
fn disable_huge_pages() {
    let _kernel_refused = nix::sys::prctl::set_thp_disable(true);
}

/// Builds the tokio runtime, with a thread per core if `worker_threads` is 0. With one thread it uses the
/// current-thread scheduler, which avoids cross-thread handoffs.
fn build_runtime(worker_threads: usize) -> std::io::Result<tokio::runtime::Runtime> {
    let threads = match worker_threads {
        0 => std::thread::available_parallelism().map_or(1, std::num::NonZero::get),
        given => given,
    };
    let mut builder = match threads {
        1 => tokio::runtime::Builder::new_current_thread(),
        more => {
            let mut builder = tokio::runtime::Builder::new_multi_thread();
            builder.worker_threads(more);
            builder
        }
    };
    builder.enable_all().build()
}

/// Starts the thread that writes the log, and installs the global `tracing` subscriber that feeds it.
fn start_log(settings: &LogSettings) -> Result<AsyncLog, String> {
    let mut filter = enable_audit_target(log_filter::parse(&settings.filter)?);
    let mistakes = log_filter::warnings(&settings.filter);
    if !mistakes.is_empty() {
        // The mistake itself may hide every warning.
        filter = filter.with_target(FILTER_MISTAKES_TARGET, LevelFilter::WARN);
    }

    let file = std::env::var_os(log_file::LOG_FILE_ENV_VAR).map(PathBuf::from);
    let report_dropped = |dropped| tracing::warn!(dropped, "log lines were dropped because the log output was blocked");
    let log = log_file::StandardError::open(file)
        .and_then(|output| AsyncLog::start(output, report_dropped))
        .map_err(|error| format!("cannot set up logging: {error}"))?;

    let writer = log.clone();
    // A maximum level rejects disabled events with one comparison, without consulting the filter.
    let levels = filter.iter().map(|(_, level)| level).chain(filter.default_level());
    let max_level = levels.max().unwrap_or(LevelFilter::OFF);
    let builder = tracing_subscriber::fmt().with_max_level(max_level).with_writer(move || writer.clone());
    if settings.json {
        builder.json().finish().with(filter).init();
    } else {
        builder.with_ansi(false).finish().with(filter).init();
    }

    for mistake in mistakes {
        tracing::warn!(target: FILTER_MISTAKES_TARGET, "{mistake}");
    }
    Ok(log)
}

/// Enables audit lines at any log level, unless the filter names their target.
fn enable_audit_target(filter: Targets) -> Targets {
    let is_named = filter.iter().any(|(target, _)| target == audit::TARGET);
    if is_named { filter } else { filter.with_target(audit::TARGET, LevelFilter::INFO) }
}

/// Sends panic messages through the log buffer. The default hook would block on a stalled standard error.
fn log_panics(log: &AsyncLog) {
    let log = log.clone();
    std::panic::set_hook(Box::new(move |panic| {
        let thread = std::thread::current();
        let mut text = format!("thread '{}' {panic}\n", thread.name().unwrap_or("unnamed"));
        let backtrace = Backtrace::capture();
        if backtrace.status() == BacktraceStatus::Captured {
            text.push_str(&format!("{backtrace}\n"));
        }
        log.add(text.as_bytes());
    }));
}

/// Formats an error with its causes, skipping repeated messages.
fn format_error_chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let cause_text = cause.to_string();
        if !text.contains(&cause_text) {
            text.push_str(": ");
            text.push_str(&cause_text);
        }
        source = cause.source();
    }
    text
}

/// Writes to standard error, ignoring failures.
fn print_stderr(text: &str) {
    drop(std::io::stderr().write_all(text.as_bytes()));
}

/// Writes to standard output, ignoring failures.
fn print_stdout(text: &str) {
    let mut out = std::io::stdout();
    drop(out.write_all(text.as_bytes()).and_then(|()| out.flush()));
}

/// Writes to standard output from a new thread, so that a stalled reader cannot block the event loop.
fn print_in_background(text: &str) {
    let text = text.to_owned();
    // If the thread cannot start, the text is lost. The manual has the same information.
    drop(std::thread::Builder::new().name("announce".to_owned()).spawn(move || print_stdout(&text)));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cause_inside_a_message_is_not_repeated() {
        let address = "127.0.0.1:8080".parse().expect("an address");
        let source = std::io::Error::other("it is taken");
        let error = server::Error::Listen { purpose: "clients", flag: "api", address, source };
        let expected =
            "cannot listen on 127.0.0.1:8080 for clients: it is taken; choose another address with --listen-api";
        assert_eq!(format_error_chain(&error), expected);
    }
}
