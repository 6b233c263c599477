//! kvctl finds credentials and proxies as the AWS CLI does.
//!
//! `terraform::policy` checks that Terraform uses the same profile.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, TcpListener};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use kvnode_runtime::clock;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use testkit::run::KvctlRun;

use super::references::write_spec;
use crate::harness::{AwsTestBed, OPERATOR_ACCESS_KEY};

const PLAN: &str = "cluster plan -f cluster.yaml";
const LOGIN_SESSION: &str = "arn:aws:iam::123456789012:user/ann";
/// The AWS profile `prod`, with its own access keys.
pub(crate) const PROD: &str = "[profile prod]\naws_access_key_id = prod-key\naws_secret_access_key = secret\n";

/// Runs a command with this text as its AWS config file. The environment has keys too.
pub(crate) fn run_with_aws_config(bed: &AwsTestBed, mut command: Command, config: &str) -> KvctlRun {
    std::fs::write(bed.file("config"), config).expect("written");
    command.env("AWS_CONFIG_FILE", bed.file("config"));
    bed.proxy.reset(Vec::new(), 0);
    bed.run_to_completion(command)
}

/// Returns the access keys that signed the last command's calls.
pub(crate) fn signing_access_keys(bed: &AwsTestBed) -> Vec<String> {
    Vec::from_iter(bed.proxy.calls().into_iter().map(|call| call.access_key).collect::<BTreeSet<_>>())
}

#[test]
fn a_named_profile_wins_over_keys_in_the_environment() {
    let Some(bed) = AwsTestBed::start() else { return };
    for (keys, exit, expected) in [
        ("profile: prod\n", 10, &["prod-key"][..]),
        ("", 10, &[OPERATOR_ACCESS_KEY]),
        ("profile: misspelt\n", 15, &[]),
        ("profile: keyless\n", 15, &[]),
    ] {
        write_spec(&bed, keys);
        let run =
            run_with_aws_config(&bed, bed.command(PLAN), &format!("{PROD}[profile keyless]\nregion = us-east-1\n"));
        assert_eq!(signing_access_keys(&bed), expected, "{keys}{}", run.exits(exit));
    }
}

#[test]
fn profile_with_mfa_serial_gets_its_own_advice() {
    let Some(bed) = AwsTestBed::start() else { return };
    let role = "role_arn = arn:aws:iam::123456789012:role/operator";
    let config = format!(
        "{PROD}[profile mfa]\n{role}\nsource_profile = prod\nmfa_serial = arn:aws:iam::123456789012:mfa/ann\n\
         [profile chained]\n{role}\nsource_profile = mfa\n[profile plain]\n{role}\nsource_profile = prod\n"
    );
    bed.client().configure(&json!({ "denied": ["sts:AssumeRole"] }));
    for (profile, has_mfa) in [("mfa", true), ("chained", true), ("plain", false)] {
        write_spec(&bed, &format!("profile: {profile}\n"));
        let run = run_with_aws_config(&bed, bed.command(PLAN), &config);
        let texts = ["profile mfa has mfa_serial", "credential_process", "log in again"];
        assert_eq!(texts.map(|text| run.exits(15).stderr.contains(text)), [has_mfa, has_mfa, !has_mfa], "{run}");
    }
}

#[test]
fn backups_in_s3_use_the_profile_of_the_cluster() {
    let Some(bed) = AwsTestBed::start() else { return };
    write_spec(&bed, "profile: prod\n");
    bed.client().s3("PUT", "/vault", "");
    let run = |line: &str| {
        let run = run_with_aws_config(&bed, bed.command(line), PROD);
        assert_eq!(signing_access_keys(&bed), ["prod-key"], "{line}: {run}");
        run
    };
    let refused = run("cluster up -f cluster.yaml --yes --restore-from s3://vault/kv/");
    super::assert_refusal(&bed, &refused, 1, &["there is no backup"]);
    run("cluster up -f cluster.yaml --yes").exits(0);
    run("backup --list s3://vault/kv/");
}

/// Writes what `aws login` leaves behind, and returns the path of its cache file.
fn write_login_session(bed: &AwsTestBed, expires_at: &str) -> PathBuf {
    // A P-256 key whose bytes are all 1.
    let label = "EC PRIVATE KEY";
    let body = "MDECAQEEIAEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBoAoGCCqGSM49\nAwEH";
    let token = json!({
        "accessToken": {
            "accessKeyId": "login-key", "secretAccessKey": "secret", "sessionToken": "token",
            "accountId": "123456789012", "expiresAt": expires_at,
        },
        "tokenType": "aws_sigv4", "refreshToken": "first", "clientId": "unused", "signInRegion": "eu-north-1",
        "dpopKey": format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----\n"),
    });

    let path = bed.file(&format!(".aws/login/cache/{}.json", hex::encode(Sha256::digest(LOGIN_SESSION))));
    std::fs::create_dir_all(bed.file(".aws/login/cache")).expect("a directory");
    std::fs::write(&path, token.to_string()).expect("written");
    write_spec(bed, "profile: console\n");
    path
}

fn login_config() -> String {
    format!("[profile console]\nlogin_session = {LOGIN_SESSION}\n")
}

#[test]
fn a_profile_from_aws_login_works() {
    let Some(bed) = AwsTestBed::start() else { return };
    write_login_session(&bed, "2999-01-01T00:00:00Z");
    run_with_aws_config(&bed, bed.command(PLAN), &login_config()).exits(10);
    assert_eq!(signing_access_keys(&bed), ["login-key"]);
}

/// Serves as the sign-in service: it fails once, and then renews the session.
fn renew_at_second_attempt(listener: &TcpListener) {
    let keys = json!({ "accessKeyId": "renewed-key", "secretAccessKey": "secret", "sessionToken": "token" });
    let renewed = json!({ "accessToken": keys, "tokenType": "aws_sigv4", "expiresIn": 900, "refreshToken": "second" });
    for (status, body) in [(503, "{}".to_owned()), (200, renewed.to_string())] {
        let (mut stream, _) = listener.accept().expect("a connection");
        BufReader::new(&stream).read_until(b'}', &mut Vec::new()).expect("a request");
        write!(stream, "HTTP/1.1 {status} X\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}", body.len())
            .expect("sent");
    }
}

#[test]
fn renewal_of_a_login_is_retried_and_keeps_its_region() {
    let Some(bed) = AwsTestBed::start() else { return };
    let cache_file = write_login_session(&bed, "2020-01-01T00:00:00Z");
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
    let mut command = bed.command(PLAN);
    command.env("AWS_ENDPOINT_URL_SIGNIN", format!("http://{}", listener.local_addr().expect("bound")));
    std::thread::spawn(move || renew_at_second_attempt(&listener));

    run_with_aws_config(&bed, command, &login_config()).exits(10);

    assert_eq!(signing_access_keys(&bed), ["renewed-key"]);
    let saved: Value = serde_json::from_slice(&std::fs::read(cache_file).expect("the file")).expect("a document");
    assert_eq!([&saved["refreshToken"], &saved["signInRegion"]], ["second", "eu-north-1"]);
}

/// A renewal is not signed, so its region shows only in AWS's own host name. The call that assumes a role is signed,
/// and the SDK takes the region for both from one setting.
#[test]
fn credentials_of_a_login_are_requested_in_its_sign_in_region() {
    let Some(bed) = AwsTestBed::start() else { return };
    write_login_session(&bed, "2999-01-01T00:00:00Z");
    write_spec(&bed, "profile: role\n");
    let role = "[profile role]\nrole_arn = arn:aws:iam::123456789012:role/operator\nsource_profile = console\n";

    run_with_aws_config(&bed, bed.command(PLAN), &format!("{}{role}", login_config())).exits(10);

    for call in bed.proxy.calls().iter().filter(|call| call.action.starts_with("Describe")) {
        assert_eq!(call.region, "us-east-1", "{}", call.action);
    }
    let assumed = bed.proxy.calls().into_iter().find(|call| call.action == "AssumeRole").expect("a role is assumed");
    assert_eq!([assumed.access_key, assumed.region], ["login-key", "eu-north-1"]);
}

#[test]
fn credential_process_may_take_longer_than_a_call() {
    let Some(bed) = AwsTestBed::start() else { return };
    let keys = json!({ "Version": 1, "AccessKeyId": "process-key", "SecretAccessKey": "secret" });
    let script =
        format!("#!/bin/sh\n[ -e answered ] || {{ echo asked >>prompts; sleep 4; : >answered; }}\necho '{keys}'\n");
    testkit::executable::write(&bed.file("ask"), &script);
    write_spec(&bed, "profile: slow\n");
    let mut command = bed.command(PLAN);
    command.env("KVCTL_AWS_CALL_TIMEOUT", "3s").env("PATH", "/usr/bin:/bin");

    run_with_aws_config(&bed, command, "[profile slow]\ncredential_process = ./ask\n").exits(10);

    assert_eq!(std::fs::read_to_string(bed.file("prompts")).expect("it has run"), "asked\n");
}

#[test]
fn https_proxy_and_no_proxy_are_honoured() {
    let Some(bed) = AwsTestBed::start() else { return };
    write_spec(&bed, "");
    for (no_proxy, is_proxied) in [("example.com", true), ("example.com,127.0.0.1", false)] {
        let listeners = [(); 2].map(|()| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port"));
        let [proxy, endpoint] = listeners.each_ref().map(|listener| listener.local_addr().expect("bound"));
        let mut command = bed.command(PLAN);
        command.env("AWS_ENDPOINT_URL", format!("https://{endpoint}")).env("NO_PROXY", no_proxy);
        command.env("HTTPS_PROXY", format!("http://{proxy}")).stdout(Stdio::null()).stderr(Stdio::null());
        let mut kvctl = command.spawn().expect("kvctl starts");
        listeners.iter().for_each(|listener| listener.set_nonblocking(true).expect("a socket"));
        let stream = loop {
            if let Some((stream, _)) = listeners.iter().find_map(|listener| listener.accept().ok()) {
                break stream;
            }
            assert!(kvctl.try_wait().expect("our child").is_none(), "kvctl ended without connecting");
            clock::pause_thread(Duration::from_millis(10));
        };
        let mut line = String::new();
        let reached = stream.local_addr().expect("connected");
        if reached == proxy {
            BufReader::new(stream).read_line(&mut line).expect("a request");
        }
        kvctl.kill().and_then(|()| kvctl.wait()).expect("our child");
        let expected =
            if is_proxied { (proxy, format!("CONNECT {endpoint} HTTP/1.1\r\n")) } else { (endpoint, String::new()) };
        assert_eq!((reached, line), expected);
    }
}
