//! The command-line grammar. Each command has its file under `commands`, and `invocation` runs it.
//!
//! Options that every command takes are global, and have their own heading in the help. `help` groups the commands by
//! task, and `guesses` answers a command that does not exist. `data_commands` is a shortcut for scripts.

pub mod commands;
pub mod consistency;
mod data_commands;
mod guesses;
mod help;
pub(crate) mod invocation;
pub mod leased_keys;

use std::ffi::OsString;
use std::path::PathBuf;

use clap::error::ErrorKind;
use clap::{Args, CommandFactory, Parser, Subcommand};

use crate::cli::commands::{
    aws, backup, bench, certs, cluster, compact, compare, completions, consul_proxy, context, dashboard, doctor, drill,
    explain, helm_hook, inventory, kv, lock, logs, man, monitoring, node, repair, ring, rolling_restart, terraform,
    tfstate, token, top, verify,
};
use crate::exit_code;
pub(crate) use crate::settings::GlobalArgs;

const EXAMPLES: &str = "Examples:\n  kvctl cluster up\n  kvctl kv put greeting hello\n  kvctl kv get greeting";

/// Create and operate clusters of kvstore, a replicated, durable, linearizable key-value store.
#[derive(Debug, Parser)]
#[command(name = "kvctl", version, max_term_width = 110)]
#[command(after_help = format!("{EXAMPLES}\n\n{}", exit_code::HELP))]
pub struct Cli {
    #[command(flatten)]
    pub global: GlobalArgs,
    #[command(subcommand)]
    pub command: Command,
}

/// The top-level commands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create, inspect and stop clusters
    #[command(subcommand)]
    #[command(after_help = "Examples:\n  kvctl cluster up\n  kvctl cluster status")]
    Cluster(cluster::Command),
    /// Read and write keys
    #[command(subcommand)]
    #[command(after_help = "Examples:\n  kvctl kv put greeting hello\n  kvctl kv get greeting")]
    Kv(kv::Command),
    /// Run a command while holding a lock
    ///
    /// Waits for the lock, runs the command with KVCTL_FENCING_TOKEN set, and exits with the command's exit code. If
    /// the lease cannot be renewed, the command is stopped before the lease expires (exit 14).
    Lock(lock::LockArgs),
    /// Inspect the Terraform states that are stored in the cluster
    #[command(subcommand)]
    #[command(after_help = "Examples:\n  kvctl tfstate list\n  kvctl tfstate versions shop/prod")]
    Tfstate(tfstate::Command),
    /// Serve Consul's key and session API on a local port
    ///
    /// Lets Patroni, Traefik, consul-template and other clients of Consul's keys use the cluster. Each request must
    /// bring a token of the cluster; the context's token is never used. Runs until it gets SIGTERM or Ctrl-C.
    #[command(after_help = "Example:\n  kvctl consul-proxy --sessions service/sessions/")]
    ConsulProxy(consul_proxy::ConsulProxyArgs),
    /// Back up all keys to a directory, a file or S3, once or on a schedule
    Backup(backup::BackupArgs),
    /// Restore a backup; existing keys are kept unless --overwrite is given
    Restore(backup::restore::RestoreArgs),
    /// Make the keys equal to those of Consul, etcd, another cluster or a backup
    Mirror(commands::mirror::MirrorArgs),
    /// Compare all replicas now and repair differences (anti-entropy)
    #[command(after_help = "Example:\n  kvctl repair --timeout 10m")]
    Repair(repair::RepairArgs),
    /// Garbage-collect deleted keys now to free their disk space
    #[command(after_help = "Example:\n  kvctl compact --timeout 10m")]
    Compact(compact::CompactArgs),
    /// List, add, drain, replace, remove, stop and start nodes
    #[command(subcommand)]
    #[command(after_help = "Examples:\n  kvctl node list\n  kvctl node drain b2 --dry-run")]
    Node(node::Command),
    /// Inspect partition placement; abort, resume or force a ring change
    #[command(subcommand)]
    #[command(after_help = "Examples:\n  kvctl ring show\n  kvctl ring history")]
    Ring(ring::Command),
    /// Restart or upgrade nodes one at a time, without downtime
    #[command(after_help = "Examples:\n  kvctl rolling-restart --dry-run\n  kvctl rolling-restart --upgrade ./kvnode")]
    RollingRestart(rolling_restart::RollingRestartArgs),
    /// Show live health, request rates and latency; q quits
    #[command(after_help = "Example:\n  kvctl top --interval 5s")]
    Top(top::TopArgs),
    /// Serve the web dashboard on a local port
    #[command(after_help = "Example:\n  kvctl dashboard --port 9000")]
    Dashboard(dashboard::DashboardArgs),
    /// Generate Prometheus and Grafana configuration for the cluster
    #[command(after_help = "Example:\n  kvctl monitoring ./monitoring")]
    Monitoring(monitoring::MonitoringArgs),
    /// Show the logs of all nodes, merged by time
    Logs(logs::LogsArgs),
    /// Create, declare, rotate and revoke API tokens
    #[command(subcommand)]
    #[command(after_help = "Examples:\n  kvctl token create shop --role write --prefix shop/\n  kvctl token list")]
    Token(token::Command),
    /// Show and renew TLS certificates
    #[command(subcommand)]
    #[command(after_help = "Example:\n  kvctl certs show")]
    Certs(certs::Command),
    /// Choose which cluster kvctl works with
    #[command(subcommand)]
    #[command(after_help = "Examples:\n  kvctl context list\n  kvctl context use production")]
    Context(context::Command),
    /// Check a cluster's network and resources against its specification
    Verify(verify::VerifyArgs),
    /// Check that the sdk and terraform engines build the same network
    #[command(subcommand)]
    #[command(after_help = "Example:\n  kvctl compare engines -f cluster.yaml")]
    Compare(compare::Command),
    /// Explain a verify finding and how to fix it
    #[command(after_help = "Example:\n  kvctl explain KV-SG-003")]
    Explain(explain::ExplainArgs),
    /// Manage a cluster in AWS with Terraform
    #[command(subcommand)]
    #[command(after_help = "Example:\n  kvctl terraform plan -f cluster.yaml")]
    Terraform(terraform::Command),
    /// Print the IAM policy needed to operate a cluster in AWS
    #[command(subcommand)]
    #[command(after_help = "Example:\n  kvctl aws policy -f cluster.yaml")]
    Aws(aws::Command),
    /// Print an Ansible inventory of the cluster's nodes
    #[command(after_help = "Example:\n  kvctl inventory --script > inventory.sh")]
    Inventory(inventory::InventoryArgs),
    /// Benchmark throughput and latency
    #[command(after_help = "Example:\n  kvctl bench --mix put --connections 1,16 --value-size 4KiB")]
    Bench(bench::BenchArgs),
    /// Simulate an outage and measure its effect on clients
    #[command(subcommand)]
    #[command(after_help = "Example:\n  kvctl drill node-loss b1 --for 30s")]
    Drill(drill::Command),
    /// Diagnose problems with this machine and its clusters
    #[command(after_help = "Example:\n  kvctl doctor")]
    Doctor(doctor::DoctorArgs),
    /// Print a shell completion script
    #[command(after_help = "Example:\n  kvctl completions bash > ~/.local/share/bash-completion/completions/kvctl")]
    Completions(completions::CompletionsArgs),
    /// Print the manual page
    #[command(after_help = "Example:\n  kvctl man > kvctl.1")]
    Man(man::ManArgs),
    /// Names that may stand at the end of a command line; used by shells' completions
    #[command(name = "__complete", hide = true)]
    Complete(completions::CompleteArgs),
    /// Becomes a daemon; used by `cluster up`
    #[command(name = "__detach", hide = true)]
    Detach(Detach),
    /// Runs a command and stops it in time; used by `lock` and `kv watch`
    #[command(name = "__guard", hide = true)]
    Guard,
    /// Prepares or rolls out a revision; used by the Helm chart
    #[command(name = "__helm-hook", hide = true)]
    HelmHook(helm_hook::HelmHookArgs),
}

/// The daemon to execute in place of this process.
#[derive(Debug, Args)]
pub struct Detach {
    /// The program.
    pub program: PathBuf,
    /// The command's arguments.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    pub arguments: Vec<OsString>,
}

/// Parses a command line.
pub(crate) fn parse(arguments: &[OsString]) -> Result<Cli, clap::Error> {
    let cli = match data_commands::parse(arguments) {
        Some(cli) => cli,
        None => Cli::try_parse_from(arguments).map_err(|error| improve_error(error, arguments))?,
    };
    if let Command::Kv(kv::Command::Put(put)) = &cli.command
        && let Some(value) = &put.value
    {
        refuse_option_as_value(value, arguments)?;
    }
    Ok(cli)
}

/// A value may start with a hyphen, so clap takes a mistyped option for one.
fn refuse_option_as_value(value: &OsString, arguments: &[OsString]) -> Result<(), clap::Error> {
    let text = value.to_string_lossy();
    let is_option = text.strip_prefix("--").is_some_and(|name| name.starts_with(char::is_alphabetic));
    // clap does not record whether a value followed `--`.
    let is_escaped = arguments.iter().skip_while(|argument| *argument != "--").any(|argument| argument == value);
    if !is_option || is_escaped {
        return Ok(());
    }

    let option = text.split(['=', ' ', '\n']).next().unwrap_or_default().escape_debug();
    let usage = "use --file FILE to read a file, - to read standard input, or -- before a value that starts this way";
    Err(clap::Error::raw(ErrorKind::UnknownArgument, format!("kv put has no option {option}; {usage}\n")))
}

fn improve_error(error: clap::Error, arguments: &[OsString]) -> clap::Error {
    match error.kind() {
        ErrorKind::InvalidSubcommand => guesses::add_suggestions(error, grammar(), arguments),
        // clap returns help as an error, so parsing again with the grouped grammar yields the grouped help. Grouping is
        // slow, and is therefore done only here.
        ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            help::group_commands(Cli::command()).try_get_matches_from(arguments).err().unwrap_or(error)
        }
        _ => error,
    }
}

/// Returns the complete grammar. It is built on first use, because most commands print no advice.
#[must_use]
pub fn grammar() -> &'static clap::Command {
    static GRAMMAR: std::sync::OnceLock<clap::Command> = std::sync::OnceLock::new();
    GRAMMAR.get_or_init(|| {
        let mut command = Cli::command();
        command.build();
        command
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_option_is_a_value_only_after_two_hyphens() {
        let parse_value = |words: &[&str]| {
            let arguments: Vec<_> = [&["kvctl", "kv", "put", "k"], words].concat().iter().map(OsString::from).collect();
            let Command::Kv(kv::Command::Put(put)) = parse(&arguments)?.command else { panic!("no put") };
            Ok::<_, clap::Error>(put.value.expect("a value"))
        };
        for value in ["-5", "-Xmx2g", "- item", "-----BEGIN CERTIFICATE-----\n", "---", "--5", "-- a comment"] {
            assert_eq!(parse_value(&[value, "--ttl", "1h"]).expect(value), value);
        }
        for option in ["--stdin", "--from-file=new.json", "--dryrun", "--verbose", "-v"] {
            let error = parse_value(&[option]).expect_err(option);
            assert_eq!(error.exit_code(), 2, "{error}");
            assert_eq!(parse_value(&["--", option]).expect(option), option);
        }
        assert!(parse_value(&["--stdin"]).is_err_and(|error| error.to_string().contains("-- before a value")));
    }

    #[test]
    fn lock_is_parsed_as_by_the_whole_grammar() {
        for line in
            ["-q lock a --ttl 2s -o json -- b -q", "lock --show a", "lock a", "lock -h", "--context lock kv get lock"]
        {
            let arguments: Vec<OsString> = ["kvctl"].into_iter().chain(line.split(' ')).map(OsString::from).collect();
            let describe =
                |parsed: Result<Cli, clap::Error>| format!("{:?}", parsed.map_err(|error| error.to_string()));
            assert_eq!(describe(parse(&arguments)), describe(Cli::try_parse_from(&arguments)));
        }
    }

    fn help(path: &[&str]) -> String {
        let mut command = help::group_commands(Cli::command().term_width(100));
        command.build();
        let mut command = &mut command;
        for name in path {
            command = command.find_subcommand_mut(name).expect("a command");
        }
        command.render_help().to_string()
    }

    #[test]
    fn the_grammar_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn top_level_help_matches_snapshot() {
        insta::assert_snapshot!(help(&[]), @r"
        Create and operate clusters of kvstore, a replicated, durable, linearizable key-value store

        Usage: kvctl [OPTIONS] <COMMAND>

        Commands:
         Operate a cluster:
          cluster          Create, inspect and stop clusters
          verify           Check a cluster's network and resources against its specification
          rolling-restart  Restart or upgrade nodes one at a time, without downtime
          node             List, add, drain, replace, remove, stop and start nodes
          ring             Inspect partition placement; abort, resume or force a ring change
          repair           Compare all replicas now and repair differences (anti-entropy)
          compact          Garbage-collect deleted keys now to free their disk space
          context          Choose which cluster kvctl works with
         Work with data:
          kv               Read and write keys
          lock             Run a command while holding a lock
          tfstate          Inspect the Terraform states that are stored in the cluster
          consul-proxy     Serve Consul's key and session API on a local port
          backup           Back up all keys to a directory, a file or S3, once or on a schedule
          restore          Restore a backup; existing keys are kept unless --overwrite is given
          mirror           Make the keys equal to those of Consul, etcd, another cluster or a backup
         Observe and test:
          top              Show live health, request rates and latency; q quits
          dashboard        Serve the web dashboard on a local port
          logs             Show the logs of all nodes, merged by time
          doctor           Diagnose problems with this machine and its clusters
          monitoring       Generate Prometheus and Grafana configuration for the cluster
          bench            Benchmark throughput and latency
          drill            Simulate an outage and measure its effect on clients
         Manage access:
          token            Create, declare, rotate and revoke API tokens
          certs            Show and renew TLS certificates
         Work with infrastructure tools:
          terraform        Manage a cluster in AWS with Terraform
          aws              Print the IAM policy needed to operate a cluster in AWS
          inventory        Print an Ansible inventory of the cluster's nodes
          compare          Check that the sdk and terraform engines build the same network
         Get help:
          explain          Explain a verify finding and how to fix it
          completions      Print a shell completion script
          man              Print the manual page
          help             Print this message or the help of the given subcommand(s)

        Options:
          -h, --help     Print help (see more with '--help')
          -V, --version  Print version

        Global options:
              --state-dir <DIR>  Directory for cluster state and contexts [env: KVCTL_STATE_DIR] [default:
                                 kvctl in the XDG data directory]
              --context <NAME>   Context (cluster) to use [env: KVCTL_CONTEXT] [default: the current one]
          -o, --output <FORM>    Output format: table, json or jsonl [default: table]
          -y, --yes              Answer yes to all confirmation prompts
          -q, --quiet            Do not print progress or hints
              --color <WHEN>     Colour: auto (honours NO_COLOR), always or never [default: auto]

        Examples:
          kvctl cluster up
          kvctl kv put greeting hello
          kvctl kv get greeting

        Exit codes: 0 ok, 1 error, 2 bad usage or specification, 10 findings, changes pending or
        unhealthy, 11 result unknown, 12 timeout, 13 refused as unsafe, 14 stopped part-way (run it
        again), 15 bad credentials, 130 interrupted.
        ");
    }

    #[test]
    fn up_help_lists_options_and_defaults() {
        insta::assert_snapshot!(help(&["cluster", "up"]), @r"
        Create, start or repair a cluster; safe to run again

        Usage: kvctl cluster up [OPTIONS] [NAME]

        Arguments:
          [NAME]  Name of the cluster [default: that of the context, or local]

        Options:
              --kvnode <PATH>       Path to the kvnode binary [default: next to kvctl, then in PATH]
              --dry-run             Show the plan without changing anything (exit 10: changes pending)
              --keep-context        Do not make this cluster the current context
              --plan <FILE>         Apply a plan saved by `plan --out`, and nothing that it does not list
              --restore-from <SRC>  Rebuild a lost cluster from a backup file, directory or S3 URL
              --identity <FILE>     File with the age private key of that backup; may be repeated
              --start-empty         If the cluster has lost all its data, start it without any
              --prune-tokens        Revoke the tokens that `tokens:` in the file lacks, for good
              --accept-outage       Restart nodes even with one or two replicas; in aws, also replace
                                    instances all at once
              --skip-preflight      Do not check permissions, quotas, zones and images first (aws)
              --accept-risk         Move data even to a node that is down or too small, and replace a volume
                                    or remove a node even if that may lose data
              --timeout <DURATION>  Time limit for the whole command [default: 60s; on hosts 30m, in aws 45m
                                    for each stage, with Terraform 60m]
              --engine <ENGINE>     Tool that manages the AWS resources: sdk (kvctl itself) or terraform
                                    [default: from the context, else sdk] (aws)
              --terraform <PATH>    Path to the terraform binary [env: KVCTL_TERRAFORM] [default: in PATH]
              --ansible <PATH>      Path to the ansible-playbook binary [env: KVCTL_ANSIBLE] [default: in
                                    PATH] (hosts)
          -h, --help                Print help (see more with '--help')

        Repairs (aws):
              --replace-instance <NODE>  Give this node a new instance, and keep its volume
              --replace-volume <NODE>    Delete this node's volume and instance, and rebuild its data
              --refresh-image            Replace instances that lack the latest image, one at a time
              --install-jobs             Install the jobs for backups, alerts and Prometheus on every
                                         instance again
              --repair-only              Only replace terminated instances, start retired ones and renew
                                         certificates; safe on a schedule (exit 10: a person is needed)

        Layout:
          -f, --file <CLUSTER.YAML>  Cluster specification file, or `-` for standard input; options override
                                     it
              --provider <PROVIDER>  Where the nodes run: local (this machine), hosts (existing machines,
                                     over SSH) or aws [default: from the file or the context, else local]
              --zones <N|NAMES>      Number of zones, or their names separated by commas [default: a,b,c]
              --nodes-per-zone <N>   Nodes in each zone [default: 1]
              --replicas <N>         Replicas of each key [default: 3]
              --partitions <N>       Number of partitions, a power of two; cannot be changed later [default:
                                     256]
              --api-port <PORT>      TCP port of the REST API [default: 8080]
              --peer-port <PORT>     TCP port for traffic between nodes [default: 7946]
              --gossip-port <PORT>   UDP port for gossip [default: 7947]
              --accept-zone-outage   Allow a layout that loses its quorum when one zone fails

        Global options:
              --state-dir <DIR>  Directory for cluster state and contexts [env: KVCTL_STATE_DIR] [default:
                                 kvctl in the XDG data directory]
              --context <NAME>   Context (cluster) to use [env: KVCTL_CONTEXT] [default: the current one]
          -o, --output <FORM>    Output format: table, json or jsonl [default: table]
          -y, --yes              Answer yes to all confirmation prompts
          -q, --quiet            Do not print progress or hints
              --color <WHEN>     Colour: auto (honours NO_COLOR), always or never [default: auto]

        Examples:
          kvctl cluster up
          kvctl cluster up demo --nodes-per-zone 2
          kvctl cluster up -f cluster.yaml
        ");
    }

    #[test]
    fn rolling_restart_help_lists_options_and_defaults() {
        insta::assert_snapshot!(help(&["rolling-restart"]), @r"
        Restart or upgrade nodes one at a time, without downtime

        Usage: kvctl rolling-restart [OPTIONS] [NAME]

        Arguments:
          [NAME]  Name of the cluster [default: that of the context, or local]

        Options:
          -f, --file <CLUSTER.YAML>       Specification file that identifies the cluster; its changes are
                                          not applied
              --node <NODE>               Restart only this node; may be repeated
              --zone <ZONE>               Restart only the nodes of this zone; may be repeated
              --max-unavailable <N|zone>  How many nodes of one zone may be down at once, or `zone` for all
                                          of them [default: 1]
              --dry-run                   Check the change and show the restart order, without restarting
                                          (exit 13: the cluster is unsafe or the change is rejected; an
                                          unfinished roll is only a warning)
              --resume                    Resume an unfinished rolling restart
              --abandon                   Abandon an unfinished rolling restart: put drained nodes back in
                                          service and restart no others
              --timeout <DURATION>        Time limit for each step of a restarted node's return to service;
                                          --exec and --reboot together are one step. Without it, --resume
                                          keeps the roll's own [default: 5m]
              --dwell <DURATION>          How long a node must stay healthy before the next one is
                                          restarted; 0s skips the latency check [default: 3s]
              --accept-outage             Allow keys with one or two replicas to be unavailable while their
                                          node restarts; asks you to type the cluster's name
          -h, --help                      Print help (see more with '--help')

        Changes to roll out (tried on one node first):
              --upgrade <PATH>  Upgrade to this kvnode binary
              --config <FILE>   Switch to this kvnode configuration file
              --certs           Issue new certificates, signed by the same CA

        Patching (hosts):
              --exec <COMMAND>  Run this shell command as root on each host, while its node is stopped; a
                                failure stops the roll
              --reboot          Reboot each host, after the command of --exec

        Global options:
              --state-dir <DIR>  Directory for cluster state and contexts [env: KVCTL_STATE_DIR] [default:
                                 kvctl in the XDG data directory]
              --context <NAME>   Context (cluster) to use [env: KVCTL_CONTEXT] [default: the current one]
          -o, --output <FORM>    Output format: table, json or jsonl [default: table]
          -y, --yes              Answer yes to all confirmation prompts
          -q, --quiet            Do not print progress or hints
              --color <WHEN>     Colour: auto (honours NO_COLOR), always or never [default: auto]

        Examples:
          kvctl rolling-restart --dry-run
          kvctl rolling-restart --upgrade ./kvnode
        ");
    }

    #[test]
    fn put_help_lists_options_and_defaults() {
        insta::assert_snapshot!(help(&["kv", "put"]), @r"
        Store a value under a key

        Usage: kvctl kv put [OPTIONS] <KEY> [VALUE]

        Arguments:
          <KEY>    The key
          [VALUE]  The value; `-` reads it from standard input. Put `--` before a value that looks like an
                   option

        Options:
              --key-encoding <KEY_ENCODING>  Encoding of the key argument [default: text] [possible values:
                                             text, percent, base64]
              --file <FILE>                  Read the value from this file
              --ttl <DURATION>               Expire the value after this time [default: never]
              --keep-ttl                     Keep the current expiry time; --ttl then applies only to a new
                                             key
              --content-type <TYPE>          Content-Type to return when the value is read
              --create                       Write only if the key does not exist
              --if-match <ETAG>              Write only if the current value has this ETag; `*` matches any
                                             value
              --dry-run                      Show what would be written without writing it
              --consistency <CONSISTENCY>    Replicas to wait for; `one` may return a stale value [default:
                                             quorum] [possible values: one, quorum, all]
              --timeout <DURATION>           Time limit for the operation, up to 30s [default: 2s]
          -h, --help                         Print help (see more with '--help')

        Global options:
              --state-dir <DIR>  Directory for cluster state and contexts [env: KVCTL_STATE_DIR] [default:
                                 kvctl in the XDG data directory]
              --context <NAME>   Context (cluster) to use [env: KVCTL_CONTEXT] [default: the current one]
          -o, --output <FORM>    Output format: table, json or jsonl [default: table]
          -y, --yes              Answer yes to all confirmation prompts
          -q, --quiet            Do not print progress or hints
              --color <WHEN>     Colour: auto (honours NO_COLOR), always or never [default: auto]

        Examples:
          kvctl kv put greeting hello
          kvctl kv put locks/report worker-1 --create --ttl 30s
        ");
    }

    #[test]
    fn detach_passes_arguments_unchanged() {
        let cli = Cli::try_parse_from(["kvctl", "__detach", "--", "/bin/kvnode", "--name", "a1", "--yes"]);
        match cli.map(|cli| cli.command) {
            Ok(Command::Detach(detach)) => {
                assert_eq!(detach.program, PathBuf::from("/bin/kvnode"));
                assert_eq!(detach.arguments, ["--name", "a1", "--yes"]);
            }
            other => panic!("{other:?}"),
        }
    }
}
