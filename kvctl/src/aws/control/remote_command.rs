//! Builds the scripts that run on a node's instance, and parses their output. Pure.
//!
//! A script is `node.sh`, preceded by shell-quoted variable assignments. API responses are encoded without whitespace
//! and returned in chunks, because SSM truncates long output.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use infra::user_data::boot::{BootState, ScriptActivity};
use infra::user_data::quote;

use crate::nodes::report::RoundTrip;

/// The body of every script, which follows the variable assignments.
const BODY: &str = include_str!("node.sh");
/// The API path of the operator lease.
pub(super) const LEASE_PATH: &str = "/v1/admin/lease";
/// Characters per chunk: SSM's output limit, minus room for the length prefix.
pub(super) const CHUNK_CHARS: usize = infra::provider::aws::MAX_OUTPUT - 100;
/// Maximum output in characters: several times a hundred-node cluster view plus one node's metrics. Each chunk takes a
/// command of its own.
pub(super) const MAX_OUTPUT_CHARS: usize = 2 * 1024 * 1024;

/// A request to the API of the instance's own node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct AgentRequest {
    method: &'static str,
    path: String,
    body: Option<Vec<u8>>,
}

impl AgentRequest {
    pub(super) fn get(path: impl Into<String>) -> Self {
        Self { method: "GET", path: path.into(), body: None }
    }

    pub(super) fn post(path: &str, body: Option<Vec<u8>>) -> Self {
        Self { method: "POST", path: path.to_owned(), body }
    }

    pub(super) fn put(path: String, body: Vec<u8>) -> Self {
        Self { method: "PUT", path, body: Some(body) }
    }

    /// Whether a late or repeated execution could do harm. Lease requests are safe, because leases expire.
    pub(super) fn has_side_effects(&self) -> bool {
        self.method != "GET" && self.path != LEASE_PATH
    }

    fn line(&self) -> String {
        let body = self.body.as_ref().map(|body| STANDARD.encode(body)).unwrap_or_default();
        format!("{} {} {body}", self.method, self.path).trim_end().to_owned()
    }
}

/// The changes to apply when a node restarts. Empty fields change nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct RestartChange {
    /// SHA-256 of the new binary.
    pub(super) sha256: String,
    /// The bucket that holds the binary.
    pub(super) bucket: String,
    /// The binary's object key.
    pub(super) object: String,
    /// Settings to add, as TOML.
    pub(super) settings: Vec<u8>,
    /// The value of `trusted-proxy` if the settings lack it, as TOML.
    pub(super) proxies: String,
    /// Whether Parameter Store holds a new certificate.
    pub(super) certificate: bool,
    /// The cluster's Parameter Store path, without a trailing slash.
    pub(super) parameters: String,
}

/// Returns a script that sends requests to the node's API. `id` identifies the output for fetching further chunks.
pub(super) fn request_script(region: &str, id: &str, requests: &[AgentRequest]) -> String {
    let lines: Vec<String> = requests.iter().map(AgentRequest::line).collect();
    let chunk = CHUNK_CHARS.to_string();
    build_script(region, "ask", &[("ID", id), ("PIECE", &chunk), ("REQUESTS", &lines.join("\n"))])
}

/// Returns a script that prints the output chunk at `position`.
pub(super) fn next_chunk_script(region: &str, id: &str, position: usize) -> String {
    let chunk = CHUNK_CHARS.to_string();
    let position = position.to_string();
    build_script(region, "more", &[("ID", id), ("PIECE", &chunk), ("OFFSET", &position)])
}

/// The credentials that changed in Parameter Store, which a node must reload.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct ChangedCredentials {
    pub(super) tokens: bool,
    /// Whether the CA bundle and the gossip keyring changed.
    pub(super) trust: bool,
    /// Whether the node's certificate and key changed.
    pub(super) certificate: bool,
    /// The cluster's Parameter Store path, without a trailing slash.
    pub(super) parameters: String,
}

/// Returns a script that makes the node reload the changed credentials.
pub(super) fn reload_script(region: &str, changed: &ChangedCredentials) -> String {
    let flag = |is_set: bool| if is_set { "yes" } else { "" };
    let pairs = [
        ("TOKENS", flag(changed.tokens)),
        ("TRUST", flag(changed.trust)),
        ("CERTIFICATE", flag(changed.certificate)),
        ("PARAMETERS", &changed.parameters),
    ];
    let reload_action = "take-up";
    build_script(region, reload_action, &pairs)
}

/// Returns a script that prints the node's last log lines that contain `text`. `id` identifies the output for fetching
/// further chunks.
pub(super) fn journal_script(region: &str, id: &str, lines: usize, text: &str) -> String {
    let chunk = CHUNK_CHARS.to_string();
    let lines = lines.to_string();
    build_script(region, "journal", &[("ID", id), ("PIECE", &chunk), ("COUNT", &lines), ("MATCH", text)])
}

/// Returns a script that prints the state of the first boot, for [`parse_boot_state`].
pub(super) fn boot_state_script(region: &str) -> String {
    build_script(region, "boot-state", &[])
}

/// Returns a script that starts `user_data` again, unless the first boot is running or has succeeded.
pub(super) fn rerun_boot_script(region: &str, user_data: &str) -> String {
    build_script(region, "boot-again", &[("SCRIPT", &STANDARD.encode(user_data))])
}

/// Parses the output of [`boot_state_script`].
pub(super) fn parse_boot_state(output: &str) -> Result<BootState, ScriptOutputError> {
    let (activity, log) = output.trim().split_once(' ').unwrap_or((output.trim(), ""));
    let activity = match activity {
        "serving" => ScriptActivity::Serving,
        "running" => ScriptActivity::Running,
        "starting" => ScriptActivity::Starting,
        "idle" => ScriptActivity::Idle,
        _ => return Err(ScriptOutputError::Garbled),
    };
    Ok(BootState::of_instance(activity, &decode_text(log)?))
}

/// Decodes base64 output to text.
pub(super) fn decode_text(text: &str) -> Result<String, ScriptOutputError> {
    decode_base64(text).map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).ok_or(ScriptOutputError::Garbled)
}

/// Returns a script that cleans up after the other scripts.
pub(super) fn cleanup_script(region: &str) -> String {
    build_script(region, "leave", &[])
}

/// Returns a script that restarts the node. With `roll_back`, it restores the node's state from before the operation.
pub(super) fn restart_script(
    region: &str,
    node: &str,
    operation: &str,
    change: &RestartChange,
    roll_back: bool,
) -> String {
    let settings = STANDARD.encode(&change.settings);
    let pairs: [(&str, &str); 10] = [
        ("NODE", node),
        ("OPERATION", operation),
        ("SIDE", if roll_back { "old" } else { "new" }),
        ("SHA256", &change.sha256),
        ("BUCKET", &change.bucket),
        ("OBJECT", &change.object),
        ("SETTINGS", &settings),
        ("PROXIES", &change.proxies),
        ("CERTIFICATE", if change.certificate { "yes" } else { "" }),
        ("PARAMETERS", &change.parameters),
    ];
    build_script(region, "restart", &pairs)
}

/// Returns a script that prints the settings that were added to the node's own, for [`decode_text`].
pub(super) fn settings_script(region: &str) -> String {
    build_script(region, "settings", &[])
}

/// Returns a script that prints the daemon's complaints about the settings of `change`, for [`decode_text`].
pub(super) fn check_settings_script(region: &str, change: &RestartChange) -> String {
    let settings = STANDARD.encode(&change.settings);
    build_script(region, "check-settings", &[("SETTINGS", &settings), ("PROXIES", &change.proxies)])
}

pub(super) fn stop_script(region: &str) -> String {
    build_script(region, "stop", &[])
}

/// Returns a script that starts the node unless it is running.
pub(super) fn start_script(region: &str) -> String {
    build_script(region, "start", &[])
}

fn build_script(region: &str, task: &str, settings: &[(&str, &str)]) -> String {
    let all = [("REGION", region), ("TASK", task)].into_iter().chain(settings.iter().copied());
    let assignments: String = all.map(|(name, value)| format!("{name}={}\n", quote(value))).collect();
    format!("#!/bin/bash\n{assignments}\n{BODY}")
}

/// A script's output cannot be parsed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum ScriptOutputError {
    #[error("the instance printed unexpected output")]
    Garbled,
    /// The output exceeds [`MAX_OUTPUT_CHARS`].
    #[error("the instance has {size} characters of output, more than {MAX_OUTPUT_CHARS}")]
    TooLong { size: usize },
}

/// Parses `SIZE:CHUNK` into the total length of the output and its first chunk. The chunk must be full, unless the
/// whole output is shorter.
pub(super) fn parse_first_chunk(output: &str) -> Result<(usize, &str), ScriptOutputError> {
    let (size, text) = output.trim().split_once(':').ok_or(ScriptOutputError::Garbled)?;
    match size.parse() {
        Ok(size) if size > MAX_OUTPUT_CHARS => Err(ScriptOutputError::TooLong { size }),
        Ok(size) if text.len() == size.min(CHUNK_CHARS) => Ok((size, text)),
        _ => Err(ScriptOutputError::Garbled),
    }
}

/// The node's response to one request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct AgentResponse {
    /// The HTTP status. 0 means no response, and the body then holds the reason.
    pub(super) status: u16,
    /// The start and end of the request, by the instance's clock.
    pub(super) round_trip: RoundTrip,
    pub(super) body: Vec<u8>,
}

impl AgentResponse {
    pub(super) fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).trim().to_owned()
    }

    /// Whether the script reports that the request failed because kvnode is not running.
    pub(super) fn is_node_stopped(&self) -> bool {
        self.status == 0 && !self.text().ends_with("kvnode.service is active")
    }

    /// Like [`Self::is_node_stopped`], but not for a service that is starting or stopping.
    pub(super) fn is_service_down(&self) -> bool {
        self.status == 0 && ["is inactive", "is failed"].iter().any(|state| self.text().ends_with(state))
    }
}

/// Parses the responses, in request order, and chrony's clock offset.
///
/// `text` has the form `RESPONSE;RESPONSE;clock,TRACKING`, where `TRACKING` is the output of `chronyc tracking` in
/// base64.
pub(super) fn parse_responses(text: &str) -> Result<(Vec<AgentResponse>, Option<ClockCorrection>), ScriptOutputError> {
    let parts: Vec<&str> = text.split_terminator(';').collect();
    let (clock_part, responses) = parts.split_last().ok_or(ScriptOutputError::Garbled)?;
    let tracking = clock_part.strip_prefix("clock,").and_then(decode_base64).ok_or(ScriptOutputError::Garbled)?;
    let responses = responses
        .iter()
        .map(|part| parse_response(part).ok_or(ScriptOutputError::Garbled))
        .collect::<Result<_, _>>()?;
    Ok((responses, ClockCorrection::parse(&String::from_utf8_lossy(&tracking))))
}

fn decode_base64(text: &str) -> Option<Vec<u8>> {
    STANDARD.decode(text).ok()
}

/// Parses `STATUS,SENT,ANSWERED,BODY`: the HTTP status, two timestamps, and the body in base64.
fn parse_response(part: &str) -> Option<AgentResponse> {
    let mut fields = part.split(',');
    let mut next = || fields.next();
    let status = next()?;
    let sent = next()?;
    let answered = next()?;
    let body = next()?;
    let round_trip = RoundTrip { sent: sent.parse().ok()?, answered: answered.parse().ok()? };
    Some(AgentResponse { status: status.parse().ok()?, round_trip, body: decode_base64(body)? })
}

/// How far an instance's clock is behind NTP time, according to chrony.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct ClockCorrection {
    behind_micros: f64,
    error_micros: f64,
}

impl ClockCorrection {
    /// Parses `chronyc -c tracking`. Returns `None` if chrony is not running or not synchronised.
    fn parse(tracking: &str) -> Option<Self> {
        const SYSTEM_TIME: usize = 4;
        const ROOT_DELAY: usize = 10;
        const ROOT_DISPERSION: usize = 11;
        const LEAP_STATUS: usize = 13;

        let fields: Vec<&str> = tracking.trim().split(',').collect();
        if *fields.get(LEAP_STATUS)? == "Not synchronised" {
            return None;
        }

        let seconds = |index: usize| fields.get(index)?.parse::<f64>().ok().filter(|seconds| seconds.is_finite());
        // This is NTP's error bound.
        let error = seconds(ROOT_DELAY)?.abs() / 2.0 + seconds(ROOT_DISPERSION)?.abs();
        Some(Self { behind_micros: seconds(SYSTEM_TIME)? * 1e6, error_micros: error * 1e6 })
    }

    /// Converts an interval to NTP time, which all instances share, and widens it by the error bound.
    pub(super) fn apply(self, round_trip: RoundTrip) -> RoundTrip {
        RoundTrip {
            sent: shift_micros(round_trip.sent, self.behind_micros - self.error_micros),
            answered: shift_micros(round_trip.answered, self.behind_micros + self.error_micros),
        }
    }
}

fn shift_micros(micros: u64, by: f64) -> u64 {
    #[expect(clippy::cast_possible_truncation, reason = "a cast of a float saturates")]
    let by = by.round() as i64;
    micros.saturating_add_signed(by)
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn variables_precede_the_script_body() {
        let requests = [AgentRequest::get("/readyz?verbose"), AgentRequest::post(LEASE_PATH, Some(b"{'}".to_vec()))];
        let script = request_script("us-east-1", "5f", &requests);
        let head = script.strip_suffix(BODY).expect("the body is the file, unchanged");
        insta::assert_snapshot!(head, @r"
        #!/bin/bash
        REGION='us-east-1'
        TASK='ask'
        ID='5f'
        PIECE='23900'
        REQUESTS='GET /readyz?verbose
        POST /v1/admin/lease eyd9'
        ");
    }

    #[test]
    fn scripts_are_valid_bash_without_ssm_placeholders() {
        let change = RestartChange {
            settings: b"log-filter = \"debug\"\n".to_vec(),
            certificate: true,
            ..RestartChange::default()
        };
        for script in [
            request_script("eu-west-1", "1", &[AgentRequest::get("/metrics")]),
            next_chunk_script("eu-west-1", "1", CHUNK_CHARS),
            cleanup_script("eu-west-1"),
            restart_script("eu-west-1", "a1", "roll's", &change, true),
            reload_script("eu-west-1", &ChangedCredentials { tokens: true, ..ChangedCredentials::default() }),
            journal_script("eu-west-1", "1", 100, "it's"),
            boot_state_script("eu-west-1"),
            rerun_boot_script("eu-west-1", infra::user_data::BODY),
        ] {
            // SSM would treat `{{name}}` as a parameter.
            assert!(!script.contains("{{"), "{script}");
            let bash = Command::new("bash").args(["-n", "-c", &script]).stdin(Stdio::null()).status();
            assert!(bash.is_ok_and(|status| status.success()), "{script}");
        }
    }

    #[test]
    fn read_secret_matches_user_data() {
        let function = |text: &str| {
            let (_, rest) = text.split_once("\nread_secret() {").expect("it is there");
            rest.split_once("\n# secret NAME").or(rest.split_once("\ninstall_tokens")).expect("its end").0.to_owned()
        };
        assert_eq!(function(BODY), function(infra::user_data::BODY));
    }

    #[test]
    fn script_never_exposes_the_token() {
        assert!(BODY.contains("set +x") && !BODY.contains("set -x") && BODY.contains("umask 077"));
        // The token goes to a file, and its hash to the list, without appearing in any process's arguments.
        let uses: Vec<&str> = BODY.lines().map(str::trim).filter(|line| line.contains("\"$token\"")).collect();
        assert_eq!(
            uses,
            [
                r#"hash=$(printf %s "$token" | sha256sum | cut -d ' ' -f 1)"#,
                r#"printf 'header = "Authorization: Bearer %s"\n' "$token" >"$RUN/curl.part""#
            ]
        );
    }

    #[test]
    fn parses_responses() {
        let text = "200,1000,1400,b2s=;000,2000,2100,Z29uZQ==;clock,;";
        let output = format!("{}:{text}\n", text.len());
        let (size, chunk) = parse_first_chunk(&output).expect("a piece");
        assert_eq!((size, chunk), (text.len(), text));
        let (responses, correction) = parse_responses(chunk).expect("two answers");
        let reported: Vec<_> =
            responses.iter().map(|response| (response.status, response.round_trip.sent, response.text())).collect();
        assert_eq!(reported, [(200, 1000, "ok".to_owned()), (0, 2000, "gone".to_owned())]);
        assert_eq!(correction, None);
    }

    #[test]
    fn rejects_truncated_or_malformed_output() {
        for garbled in ["", "hello", "5:abc", "x:abc", "3:abcd"] {
            assert_eq!(parse_first_chunk(garbled), Err(ScriptOutputError::Garbled), "{garbled}");
        }
        let size = MAX_OUTPUT_CHARS + 1;
        assert_eq!(parse_first_chunk(&format!("{size}:x")), Err(ScriptOutputError::TooLong { size }));
        for garbled in ["", "200,1,2,b2s=;", "200,1,2;clock,;", "200,1,2,b2s=;clock,*;"] {
            assert_eq!(parse_responses(garbled), Err(ScriptOutputError::Garbled), "{garbled}");
        }
    }

    #[test]
    fn chrony_offset_corrects_timestamps() {
        // chrony's output for a clock that is 2 ms behind, with 0.4 ms root delay and 0.3 ms root dispersion.
        let tracking = "A9FEA97B,169.254.169.123,4,1765980000.1,0.002000000,0.000001,0.000002,-1.0,0.0,0.0,0.000400000,0.000300000,16.1,Normal";
        let correction = ClockCorrection::parse(tracking).expect("it is watched");
        let round_trip = correction.apply(RoundTrip { sent: 1_000_000, answered: 1_000_100 });
        assert_eq!(round_trip, RoundTrip { sent: 1_001_500, answered: 1_002_600 });
        for unknown in ["", "506 Cannot talk to daemon", &tracking.replace("Normal", "Not synchronised")] {
            assert_eq!(ClockCorrection::parse(unknown), None, "{unknown}");
        }
    }
}
