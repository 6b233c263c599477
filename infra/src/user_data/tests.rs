//! Tests the generated script's contents, quoting and size.
//!
//! kvctl's tests run the whole script on disposable machines.

use std::process::{Command, Stdio};

use proptest::prelude::*;

use super::*;
use crate::network::{AwsZoneSpec, NetworkSpec};

fn inputs() -> DesiredInputs {
    let artifact_sha256 = "5f70bf18a086007016e948b04aed3b82103a36bea41755b6cddfaf10ace3c6ef".to_owned();
    DesiredInputs { account: "123456789012".to_owned(), artifact_sha256 }
}

fn render_node_script(network: &Network, name: &str) -> String {
    let node = network.nodes().iter().find(|node| node.name.as_str() == name).expect("a node of the network");
    render(network, node, &inputs())
}

fn reference_network() -> Network {
    Network::parse(NetworkSpec::default()).expect("the default")
}

#[test]
fn the_storage_engine_reaches_the_daemon() {
    let network =
        Network::parse(NetworkSpec { engine: crate::topology::StorageEngine::Fjall, ..NetworkSpec::default() });
    assert!(render_node_script(&network.expect("good"), "a1").contains("\"json\"\nstorage-engine = \"fjall\"'\n"));
}

#[test]
fn renders_reference_network_settings() {
    let script = render_node_script(&reference_network(), "a1");
    let settings =
        script.split_once("UNIT='").expect("the unit comes last").0.replace(&scripts::BOOT.sha256(), "DIGEST");
    insta::assert_snapshot!(settings, @r#"
    #!/bin/bash
    # Makes this machine node a1 of kvstore-dev; written by kvctl.
    CLUSTER='kvstore-dev'
    REGION='us-east-1'
    NODE='a1'
    ADDRESS='10.0.0.11'
    PORT='8080'
    VOLUME='/dev/sdf'
    BUCKET='kvstore-dev-artifacts-123456789012-us-east-1'
    SHA256='5f70bf18a086007016e948b04aed3b82103a36bea41755b6cddfaf10ace3c6ef'
    SCRIPT_SHA256='DIGEST'
    PARAMETERS='/kvstore-dev'
    OFFLINE=''
    PROXIES='["10.0.96.0/19", "10.0.128.0/19", "10.0.160.0/19"]'
    CONFIG='# Written by the machine'\''s user data.
    name = "a1"
    zone = "us-east-1a"
    data-dir = "/var/lib/kvnode/data"
    listen-api = "10.0.0.11:8080"
    listen-peer = "10.0.0.11:7946"
    listen-gossip = "10.0.0.11:7947"
    join = ["10.0.32.11:7946", "10.0.64.11:7946"]
    bootstrap = ["a1", "b1", "c1"]
    replicas = 3
    partitions = 256
    ca-file = "/etc/kvstore/credentials/ca.pem"
    cert-file = "/etc/kvstore/credentials/certificate.pem"
    key-file = "/etc/kvstore/credentials/key.pem"
    gossip-key-file = "/etc/kvstore/credentials/gossip-keyring"
    tokens-file = "/etc/kvstore/credentials/tokens"
    log-format = "json"'
    "#);
    let code: Vec<&str> = LOADER.lines().filter(|line| !line.trim().starts_with('#')).collect();
    assert!(script.ends_with(&(code.join("\n") + "\n")), "the loader is the file without its comment lines");
    let unit = script.split_once("UNIT='").expect("a unit").1.split_once("'\n\n").expect("its end").0;
    assert_eq!(unit.replace(r"'\''", "'"), UNIT.trim_end());
}

#[test]
fn only_the_first_node_of_each_zone_forms_the_ring() {
    let zones =
        ["us-east-1a", "us-east-1b", "us-east-1c"].map(|name| AwsZoneSpec { nodes: 2, ..AwsZoneSpec::new(name) });
    let network = Network::parse(NetworkSpec { zones: zones.to_vec(), ..NetworkSpec::default() }).expect("valid");
    let forming: Vec<&str> = network
        .nodes()
        .iter()
        .filter(|node| render(&network, node, &inputs()).contains("\nbootstrap = ["))
        .map(|node| node.name.as_str())
        .collect();
    assert_eq!(forming, ["a1", "b1", "c1"]);
    assert!(render_node_script(&network, "b1").contains(r#"bootstrap = ["a1", "a2", "b1", "b2", "c1", "c2"]"#));
}

#[test]
fn without_nat_a_missing_tool_fails_at_once() {
    let network =
        Network::parse(NetworkSpec { nat: Some("none".to_owned()), ..NetworkSpec::default() }).expect("valid");
    let script = render_node_script(&network, "a1");
    let functions = script.rsplit_once("main ").expect("the last line").0;
    let output =
        Command::new("bash").args(["-c", &format!("{functions}PATH=/nowhere; retry tools install_tools")]).output();
    let errors = String::from_utf8(output.expect("bash starts").stderr).expect("text");
    assert!(errors.contains("FAILED in step start: the image lacks diffutils e2fsprogs awscli-2"), "{errors}");
}

#[test]
fn load_balancer_is_trusted_unless_the_daemon_or_the_operator_disagrees() {
    let script = render_node_script(&reference_network(), "a1");
    let functions = script.rsplit_once("main ").expect("the last line").0;
    let default = r#"trusted-proxy = ["10.0.96.0/19", "10.0.128.0/19", "10.0.160.0/19"]"#;
    let own = "trusted-proxy = []";
    for (help, config, expected) in
        [("--trusted-proxy", "", default), ("--join", "", ""), ("--trusted-proxy", own, own)]
    {
        let stubs = format!("kvnode() {{ echo {help}; }}; LINK=kvnode CONFIG='{config}'");
        let text = format!("{functions}{BODY}{stubs}; trust_load_balancer; echo \"$CONFIG\"");
        let output = Command::new("bash").args(["-c", &text]).output().expect("bash starts");
        assert!(output.status.success());
        assert_eq!(String::from_utf8_lossy(&output.stdout).trim(), expected);
    }
}

#[test]
fn largest_network_fits_user_data_limit() {
    let zones = ["a", "b", "c", "d", "e", "f"].map(|letter| {
        let name = format!("us-east-1{letter}");
        AwsZoneSpec { nodes: crate::topology::MAX_NODES_PER_ZONE, ..AwsZoneSpec::new(name) }
    });
    let draft = NetworkSpec { zones: zones.to_vec(), nat: Some("none".to_owned()), ..NetworkSpec::default() };
    let network = Network::parse(draft).expect("valid");
    assert_eq!(network.nodes().len(), 192);
    let join = |name: &str| {
        render_node_script(&network, name).lines().find(|line| line.starts_with("join")).map(str::to_owned)
    };
    let (met, other) = (join("a1").expect("a list"), join("f32").expect("a list"));
    assert_eq!([met, other].map(|list| list.matches(":7946").count()), [23, 24], "the first four of each zone");
    let longest = network.nodes().iter().map(|node| render(&network, node, &inputs()).len()).max().expect("nodes");
    assert!(
        longest <= MAX_BYTES * 2 / 3,
        "{longest} bytes of user data, which leaves little of {MAX_BYTES} for settings"
    );
}

#[test]
fn systemd_unit_is_hardened() {
    for line in [
        "User=kvnode",
        "Restart=on-failure",
        "NoNewPrivileges=yes",
        "ProtectSystem=strict",
        "PrivateTmp=yes",
        "CapabilityBoundingSet=",
        "SystemCallFilter=@system-service",
        "StateDirectory=kvnode",
        "LimitNOFILE=131072",
        "Environment=MIMALLOC_PURGE_DELAY=30000",
        "TimeoutStopSec=90",
        "AssertPathIsMountPoint=/var/lib/kvnode",
    ] {
        assert!(UNIT.lines().any(|found| found == line), "the unit lacks {line}");
    }
    for line in UNIT.lines().filter(|line| !line.is_empty() && !line.starts_with(['#', '['])) {
        assert!(line.split_once('=').is_some_and(|(key, _)| key.chars().all(char::is_alphanumeric)), "{line}");
    }
}

#[test]
fn scripts_pass_bash_syntax_check() {
    if !testkit::requires("bash") {
        return;
    }
    let network = reference_network();
    for node in network.nodes() {
        let mut bash = Command::new("bash");
        let status = bash.args(["-n", "-c", &render(&network, node, &inputs())]).status().expect("bash runs");
        assert!(status.success(), "{}", node.name);
    }
}

#[test]
fn script_never_traces_or_leaks_secrets() {
    assert!(LOADER.contains("set +x") && ![LOADER, BODY, scripts::JOBS.text].concat().contains("set -x"));
    assert!(LOADER.contains("umask 077"));
    // A secret reaches its file only through a variable and standard input.
    let uses: Vec<&str> = BODY.lines().map(str::trim).filter(|line| line.contains("SECRET\"")).collect();
    assert_eq!(
        uses,
        [
            r#"[ -n "$SECRET" ] && [ "$SECRET" != None ]"#,
            r#"[[ $(printf %s "$SECRET" | sha256sum) == "$digest"* ]] || return 1"#,
            r#"read -r name digest <<<"$(sed -n 's/^# continued in //p' <<<"$SECRET")""#,
            r#"if place "$SECRETS/$2" "$3" "$4" <<<"$SECRET"; then RELOAD="$RELOAD $2"; fi"#
        ]
    );
}

/// Runs the script's `read_list` with files in place of parameters. Returns `None` if the parts are inconsistent.
fn read_list(script: &str, parameters: &[(String, String)]) -> Option<String> {
    let (_, rest) = script.split_once("\nread_list() {").expect("it is there");
    let (body, _) = rest.split_once("\n}\n").expect("its end");
    let dir = std::env::temp_dir().join(format!("infra-read-list-{}", std::process::id()));
    std::fs::create_dir_all(&dir).expect("a folder");
    for (name, value) in parameters {
        std::fs::write(dir.join(name), value).expect("written");
    }
    let text = format!(
        "read_secret() {{ SECRET=$(cat \"$1\"); }}\nread_list() {{{body}\n}}\n\
         read_list {}/tokens && printf '%s' \"$SECRET\"",
        dir.display()
    );
    let output = Command::new("bash").args(["-c", &text]).stderr(Stdio::null()).output().expect("bash runs");
    std::fs::remove_dir_all(&dir).expect("it is ours");
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

#[test]
fn read_list_joins_parts_and_rejects_inconsistent_ones() {
    if !testkit::requires("bash") {
        return;
    }
    let list = |role: &str, count: usize| -> String {
        (0..count).map(|at| format!("{role} app{at} {}\n", "5f".repeat(32))).collect()
    };
    let parameters = |list: &str| -> Vec<(String, String)> {
        let parts = tokens::split_into_parameters("tokens", list).into_iter().enumerate();
        parts.map(|(place, value)| (tokens::part_name("tokens", place), value)).collect()
    };
    for count in [1, 200] {
        let all = list("read", count);
        let read = read_list(BODY, &parameters(&all)).expect("they fit together");
        let lines: String =
            read.lines().filter(|line| !line.starts_with('#')).map(|line| format!("{line}\n")).collect();
        assert_eq!(lines, all);
    }
    let (mut some, new) = (parameters(&list("read", 200)), parameters(&list("write", 200)));
    some[2] = new[2].clone();
    assert_eq!(read_list(BODY, &some), None, "one of them was just written");
    some.truncate(2);
    assert_eq!(read_list(BODY, &some), None, "one of them was just deleted");
}

#[test]
fn file_system_grows_to_fill_volume() {
    if !testkit::requires("bash") {
        return;
    }
    let script = BODY.split_once("GROW='").expect("it is there").1.split_once("'\n").expect("its end").0;
    for (kind, expected) in
        [("ext4", "resize2fs /dev/nvme1n1\n"), ("xfs", "xfs_growfs /var/lib/kvnode\n"), ("tmpfs", "")]
    {
        // `exec` bypasses shell functions, so it is removed to reach the stubs.
        let stubs = format!(
            "findmnt() {{ case $2 in FSTYPE) echo {kind} ;; SOURCE) echo /dev/nvme1n1 ;; esac; }}\n\
             resize2fs() {{ echo resize2fs $1; }}\nxfs_growfs() {{ echo xfs_growfs $1; }}\n"
        );
        let script = format!("{stubs}{}", script.replace("exec ", ""));
        let output = Command::new("bash").args(["-c", &script]).output().expect("bash runs");
        assert_eq!(String::from_utf8_lossy(&output.stdout), expected, "{kind}");
    }
}

fn any_text() -> impl Strategy<Value = String> {
    let hostile =
        prop::sample::select(vec!["'", "\"", "\\", "$(touch x)", "`x`", "\n", "'\n'", "!", "UNIT='", "é", "\t"]);
    let part = prop_oneof![hostile.prop_map(str::to_owned), "[^\0]{0,8}"];
    proptest::collection::vec(part, 0..6).prop_map(|parts| parts.concat())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn a_quoted_text_is_one_word_to_the_shell(text in any_text()) {
        if testkit::requires("bash") {
            let script = format!("A={}\nprintf '%s' \"$A\"", quote(&text));
            let output = Command::new("bash").args(["-c", &script]).output().expect("bash runs");
            prop_assert_eq!(String::from_utf8_lossy(&output.stdout), text);
            prop_assert!(output.stderr.is_empty());
        }
    }

    /// A basic TOML string that escapes every control character is a JSON string too.
    #[test]
    fn toml_string_round_trips(text in ".*") {
        let read: String = serde_json::from_str(&configuration::toml_string(&text)).expect("a JSON string");
        prop_assert_eq!(read, text);
    }
}
