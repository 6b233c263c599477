//! How far an instance's first boot has come, read from the log that `machine.sh` writes.
//!
//! The log arrives either as a file through the SSM agent or mixed into the console output, where other programs add
//! prefixes and lines of their own. Logs of releases 0.1.0 and 0.2.0 have no steps and no timestamps, and are
//! understood too. This module only parses; it fetches nothing.

/// The prefix of every message that the first-boot script logs.
const LOG_MARKER: &str = "kvstore: ";
/// Log lines that are kept to explain a failure.
const TAIL_LINES: usize = 12;
/// The step to report until the script logs its first one.
const FIRST_STEP: &str = "start";

/// The state of the most recent run of the script.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BootState {
    /// The first-boot script has logged nothing yet.
    NotStarted,
    /// The first-boot script is running.
    Running {
        /// The first-boot script's current step, for example `volume`.
        step: String,
    },
    /// The daemon was installed and started listening.
    Done,
    /// The first-boot script ended without a running daemon.
    Failed(BootFailure),
}

/// The details of a failed first boot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BootFailure {
    /// The step of the first-boot script that failed.
    pub step: String,
    /// The script's error message.
    pub reason: String,
    /// The last lines of the log, up to and including the error.
    pub tail: Vec<String>,
}

/// The script's status as observed on the instance, independently of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScriptActivity {
    /// The script has completed, or the daemon is running regardless.
    Serving,
    /// The first-boot script is running: it holds its lock.
    Running,
    /// The script does not run, but systemd or cloud-init may still start it.
    Starting,
    /// The script does not run and nothing will start it.
    Idle,
}

impl BootState {
    /// Reads console output. A run that was killed looks as if it were still running.
    #[must_use]
    pub fn of_console(log: &str) -> Self {
        let lines = last_run_lines(log);
        // Completion overrides an earlier failure, because release 0.2.0 logs a failed node exporter and carries on.
        let mut messages = lines.iter().filter_map(|line| parse_log_message(line));
        if messages.any(|message| message.starts_with("done:")) {
            return Self::Done;
        }

        let mut boot = Self::NotStarted;
        let mut step = FIRST_STEP;
        for (index, line) in lines.iter().enumerate() {
            let Some(message) = parse_log_message(line) else { continue };
            if let Some(failure) = message.strip_prefix("FAILED")
                && let Some((_, reason)) = failure.split_once(": ")
            {
                return Self::Failed(build_boot_failure(step, reason, &lines[..=index]));
            }
            if let Some(next_step) = message.strip_prefix("step: ") {
                step = next_step;
            }
            boot = Self::Running { step: step.to_owned() };
        }
        boot
    }

    /// Derives the state from the log file and from `activity`, which is what the script is observed to be doing now.
    #[must_use]
    pub fn of_instance(activity: ScriptActivity, log: &str) -> Self {
        const INTERRUPTED: &str = "the script was interrupted, for example by a reboot";
        const NEVER_RAN: &str = "cloud-init finished without running the user data";

        let logged_progress = Self::of_console(log);
        match (activity, logged_progress) {
            (ScriptActivity::Serving, _) | (_, Self::Done) => Self::Done,
            (ScriptActivity::Running, running @ Self::Running { .. }) => running,
            // The current run may have logged nothing yet, so a logged failure may be that of the previous run.
            (ScriptActivity::Running, _) => Self::Running { step: FIRST_STEP.to_owned() },
            (ScriptActivity::Starting, _) => Self::NotStarted,
            (ScriptActivity::Idle, failed @ Self::Failed(_)) => failed,
            (ScriptActivity::Idle, Self::Running { step }) => {
                Self::Failed(build_boot_failure(&step, INTERRUPTED, &last_run_lines(log)))
            }
            (ScriptActivity::Idle, Self::NotStarted) => {
                Self::Failed(build_boot_failure(FIRST_STEP, NEVER_RAN, &last_run_lines(log)))
            }
        }
    }
}

/// The script's lines in console output, without the prefixes that the console added.
#[must_use]
pub fn lines_of_console(console: &str) -> String {
    let own = console.lines().filter(|line| parse_log_message(line).is_some());
    own.map(|line| format!("{}\n", sanitize_console_line(strip_console_prefix(line)))).collect()
}

/// The lines since the script last started; all lines if its start has scrolled out.
fn last_run_lines(log: &str) -> Vec<&str> {
    let mut lines: Vec<&str> = log.lines().map(str::trim_end).filter(|line| !line.is_empty()).collect();
    let start = lines.iter().rposition(|line| parse_log_message(line).is_some_and(|text| text.starts_with("making ")));
    lines.split_off(start.unwrap_or_default())
}

fn parse_log_message(line: &str) -> Option<&str> {
    line.split_once(LOG_MARKER).map(|(_, message)| message)
}

/// Removes a prefix such as `[  12.3] cloud-init[1520]: `.
fn strip_console_prefix(line: &str) -> &str {
    line.split_once("]: ").filter(|(prefix, _)| !prefix.contains(LOG_MARKER)).map_or(line, |(_, rest)| rest)
}

/// Console output holds escape sequences, which must not reach the operator's terminal.
fn sanitize_console_line(line: &str) -> String {
    line.chars().filter(|character| !text_file::terminal::is_unsafe_char(*character)).collect()
}

fn build_boot_failure(step: &str, reason: &str, lines: &[&str]) -> BootFailure {
    let tail = lines[lines.len().saturating_sub(TAIL_LINES)..]
        .iter()
        .map(|line| sanitize_console_line(strip_console_prefix(line)));
    BootFailure { step: sanitize_console_line(step), reason: sanitize_console_line(reason), tail: tail.collect() }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STARTED: &str = "2026-01-01T00:00:00Z kvstore: making this machine node a1 of dev\n\
                           2026-01-01T00:00:01Z kvstore: step: volume\n";
    const FAILED: &str = "An error occurred (UnauthorizedOperation)\n\
                          2026-01-01T00:03:01Z kvstore: FAILED in step volume: the volume: gave up after 180 s\n";
    const DONE: &str = "2026-01-01T00:04:00Z kvstore: done: kvnode listens on 10.0.0.11:8080\n";

    fn summary(boot: &BootState) -> String {
        match boot {
            BootState::NotStarted => "not started".to_owned(),
            BootState::Running { step } => format!("running {step}"),
            BootState::Done => "done".to_owned(),
            BootState::Failed(failure) => format!("failed {}: {}", failure.step, failure.reason),
        }
    }

    #[test]
    fn boot_log_ignores_earlier_runs() {
        for (log, expected) in [
            (vec!["[ 1.0] Linux version 6.1\n"], "not started"),
            (vec![STARTED], "running volume"),
            (vec![STARTED, FAILED], "failed volume: the volume: gave up after 180 s"),
            (vec![STARTED, FAILED, STARTED], "running volume"),
            (vec![STARTED, FAILED, STARTED, DONE], "done"),
            (vec![STARTED, DONE, "kvstore: the node exporter: not yet; again in 1 s\n"], "done"),
            // Release 0.2.0.
            (vec!["kvstore: making this machine node a1\nkvstore: FAILED: no disk\n"], "failed start: no disk"),
            (vec!["kvstore: making this machine\nkvstore: FAILED: the node exporter: gave up\n", DONE], "done"),
        ] {
            assert_eq!(summary(&BootState::of_console(&log.concat())), expected, "{log:?}");
        }
    }

    #[test]
    fn boot_state_combines_log_and_script_activity() {
        let failed = [STARTED, FAILED].concat();
        for (activity, log, expected) in [
            (ScriptActivity::Serving, failed.as_str(), "done"),
            (ScriptActivity::Running, &failed, "running start"),
            (ScriptActivity::Running, STARTED, "running volume"),
            (ScriptActivity::Starting, &failed, "not started"),
            (ScriptActivity::Idle, &failed, "failed volume: the volume: gave up after 180 s"),
            (ScriptActivity::Idle, STARTED, "failed volume: the script was interrupted, for example by a reboot"),
            (ScriptActivity::Idle, "", "failed start: cloud-init finished without running the user data"),
            (ScriptActivity::Idle, DONE, "done"),
        ] {
            assert_eq!(summary(&BootState::of_instance(activity, log)), expected, "{activity:?} {log}");
        }
    }

    #[test]
    fn a_failure_on_the_console_keeps_its_last_lines_without_prefixes() {
        let log = [STARTED, &"noise\n".repeat(20), "\u{1b}[2Jred\n", FAILED].concat();
        let console: String = log.lines().map(|line| format!("[  12.3] cloud-init[1520]: {line}\r\n")).collect();
        let console = console + "[  13.0] cloud-init[1520]: Failed to run module scripts-user\r\n";
        let BootState::Failed(failure) = BootState::of_console(&console) else { panic!("it failed") };
        assert_eq!(failure.tail.len(), TAIL_LINES);
        assert_eq!(failure.tail[TAIL_LINES - 3..].join("\n") + "\n", format!("[2Jred\n{FAILED}"));
        assert_eq!(lines_of_console(&console), format!("{STARTED}{}\n", FAILED.lines().last().unwrap()));
    }
}
