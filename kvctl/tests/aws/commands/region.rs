//! The region of the user's AWS configuration: `init` writes it, and a command without a file warns that it differs.

use testkit::run::KvctlRun;

use super::credentials::run_with_aws_config;
use crate::harness::{AwsTestBed, PLAN};

const CONFIG: &str = "[default]\nregion = eu-central-1\n[profile prod]\nregion = eu-west-1\n[profile bare]\n";
const WARNING: &str = "without a file the region is us-east-1, although your AWS configuration names eu-central-1";

fn run_configured(bed: &AwsTestBed, line: &str, variable: Option<(&str, &str)>) -> KvctlRun {
    let mut command = bed.command(line);
    command.env_remove("AWS_REGION").envs(variable);
    run_with_aws_config(bed, command, CONFIG)
}

#[test]
fn init_writes_the_configured_region() {
    let Some(bed) = AwsTestBed::start() else { return };
    for (flags, variable, region) in [
        ("", None, "eu-central-1"),
        ("", Some(("AWS_PROFILE", "prod")), "eu-west-1"),
        ("", Some(("AWS_PROFILE", "bare")), "us-east-1"),
        ("", Some(("AWS_DEFAULT_REGION", "us-west-2")), "us-west-2"),
        ("--region ap-south-1", Some(("AWS_REGION", "us-west-2")), "ap-south-1"),
        ("--zones us-east-1a,us-east-1b,us-east-1d", None, "us-east-1"),
    ] {
        let run = run_configured(&bed, &format!("cluster init --provider aws --to - {flags}"), variable);
        let line = run.exits(0).stdout.lines().find(|line| line.starts_with("region:"));
        assert!(line.is_some_and(|line| line.contains(region)), "{region}: {run}");
    }
    assert!(!run_configured(&bed, "cluster init --to -", None).exits(0).stdout.contains("eu-central-1"));
}

#[test]
fn default_region_stays_without_a_file_and_is_pointed_out() {
    let Some(bed) = AwsTestBed::start() else { return };
    let run = run_configured(&bed, PLAN, None);
    assert!(run.exits(10).stdout.contains("us-east-1a") && run.stderr.matches(WARNING).count() == 1, "{run}");

    std::fs::write(bed.file("cluster.yaml"), "provider: aws\nregion: us-east-1\n").expect("written");
    for run in [run_configured(&bed, "cluster plan -f cluster.yaml", None), bed.kvctl(PLAN)] {
        assert!(!run.exits(10).stderr.contains("without a file"), "{run}");
    }
}
