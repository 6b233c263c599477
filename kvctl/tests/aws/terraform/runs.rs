//! Which Terraform commands kvctl runs, and in which order resources are created.
//!
//! Each run that loads the provider costs the operator several seconds.

use std::path::PathBuf;

use serde_json::json;

use super::kit::{DOWN, STATE_BUCKET, TerraformTestBed};
use crate::commands::networks::create_existing_vpc;
use crate::commands::references::write_spec;

const UP: &str = "cluster up -f cluster.yaml --engine terraform --yes";
/// One zone has no load balancer, for which the provider would wait a minute.
const ONE_ZONE: &str = "zones: [us-east-1a]\nreplicas: 1\naccept_zone_outage: true\n";

fn read_state(lab: &TerraformTestBed) -> String {
    let reply = lab.bed.client().s3("GET", &format!("/{STATE_BUCKET}/kvstore-dev/terraform.tfstate"), "");
    assert_eq!(reply.status, 200);
    reply.body
}

#[test]
#[ignore = "deep: terraform"]
fn commands_run_terraform_only_to_learn_something_new() {
    let Some(lab) = TerraformTestBed::start() else { return };
    write_spec(&lab.bed, ONE_ZONE);
    let check = |line: &str, exit: i32, expected: &str| {
        let (run, commands) = lab.kvctl_with_terraform_commands(line);
        assert_eq!(commands, expected, "{}", run.exits(exit));
    };

    // The first plan is a preview, which keeps an invalid configuration from creating the state bucket.
    check(UP, 0, "version init plan show init plan show apply");
    check(UP, 0, "version plan");

    let state = read_state(&lab);
    let keep_data = DOWN.replace(" --delete-data", "");
    check(&keep_data.replace(" --yes", ""), 13, "version plan show");
    assert_eq!(read_state(&lab), state, "the state changed before the confirmation");

    // Only the plan after `state rm` spares the volume.
    let volume = lab.inventory().id("kvstore-dev-vol-a1").to_owned();
    check(&keep_data, 0, "version plan show state plan show apply");
    assert_eq!(lab.inventory().id("kvstore-dev-vol-a1"), volume);
}

/// Replaces the mirror by one with an archive, which Terraform must unpack as it does a download.
fn pack_mirror(lab: &TerraformTestBed) -> PathBuf {
    let script = "cd launcher/registry.terraform.io/hashicorp/aws && platform=$(echo 5*/*) && \
        python3 -m zipfile -c terraform-provider-aws_$(echo $platform | tr / _).zip $platform/* && rm -r 5*";
    let packed = std::process::Command::new("sh").args(["-c", script]).current_dir(lab.bed.file("")).status();
    assert!(packed.expect("sh starts").success());
    let archives = std::fs::read_dir(lab.bed.file("launcher/registry.terraform.io/hashicorp/aws")).expect("it exists");
    archives.flatten().next().expect("an entry").path()
}

/// Returns the directory that really holds the provider of a cluster.
fn provider_directory(lab: &TerraformTestBed, cluster: &str) -> PathBuf {
    let mut path = lab.bed.file(&format!("state/.aws/{cluster}/terraform/.terraform/providers"));
    while path.is_dir() {
        path = std::fs::read_dir(path).expect("it exists").flatten().next().expect("an entry").path();
    }
    path.parent().expect("a directory").canonicalize().expect("it exists")
}

#[test]
#[ignore = "deep: terraform"]
fn clusters_share_one_provider_unless_the_user_has_a_cache() {
    let Some(lab) = TerraformTestBed::start() else { return };
    let archive = pack_mirror(&lab);
    let plan = |environment: &str| {
        write_spec(&lab.bed, &format!("{ONE_ZONE}environment: {environment}\n"));
        lab.kvctl("cluster plan -f cluster.yaml --engine terraform").exits(10);
        provider_directory(&lab, &format!("kvstore-{environment}"))
    };

    let shared = plan("one");
    let content = std::fs::read(&archive).unwrap();
    std::fs::write(&archive, "a second download would fail").unwrap();
    assert_eq!(plan("two"), shared);

    std::fs::write(&archive, content).unwrap();
    std::fs::remove_dir_all(lab.bed.file("state/.terraform-providers")).unwrap();
    assert_eq!(plan("one"), shared);

    let own_cache = lab.bed.file("own-cache");
    std::fs::create_dir(&own_cache).unwrap();
    let configuration = std::fs::read_to_string(lab.bed.file("cli.tfrc")).unwrap();
    std::fs::write(lab.bed.file("cli.tfrc"), format!("{configuration}plugin_cache_dir = {own_cache:?}\n")).unwrap();
    assert!(plan("three").starts_with(own_cache.canonicalize().unwrap()));
}

#[test]
#[ignore = "deep: terraform"]
fn sum_of_another_platform_is_added_once_and_only_for_a_checked_download() {
    let Some(lab) = TerraformTestBed::start() else { return };
    let lab = lab.with_locked_provider();

    // The archive of the launcher stands for the locked version on a platform that has no `h1:` sum.
    let packed = pack_mirror(&lab);
    let archive = PathBuf::from(packed.to_str().unwrap().replace("5.100.99", "5.100.0"));
    std::fs::rename(packed, &archive).unwrap();
    let mirror = lab.bed.file("launcher");
    let configuration = format!("provider_installation {{\nfilesystem_mirror {{\npath = {mirror:?}\n}}\n}}\n");
    std::fs::write(lab.bed.file("cli.tfrc"), configuration).unwrap();

    // With the file `published`, the archive's sum takes the place of one that the registry has published.
    let (wrapper, published, log) = (lab.bed.file("wrapper"), lab.bed.file("published"), lab.bed.file("commands"));
    let edit = format!("sed -i \"0,/zh:[0-9a-f]*/s//zh:$(sha256sum <{archive:?} | cut -c 1-64)/\" .terraform.lock.hcl");
    let script = format!("echo \"$1\" >>{log:?}\n[ \"$1\" = init ] && [ -e {published:?} ] && {edit}");
    testkit::executable::write(&wrapper, format!("#!/bin/sh\n{script}\nexec {:?} \"$@\"\n", lab.terraform()));
    let plan = |environment: &str, exit: i32| {
        std::fs::write(&log, "").unwrap();
        write_spec(&lab.bed, &format!("{ONE_ZONE}environment: {environment}\n"));
        lab.kvctl(&format!("cluster plan -f cluster.yaml --engine terraform --terraform {}", wrapper.display()))
            .exits(exit);
        std::fs::read_to_string(&log).unwrap().replace('\n', " ")
    };

    assert_eq!(plan("one", 1), "version init ");
    std::fs::write(&published, "").unwrap();
    assert_eq!(plan("one", 10), "version init plan show ");

    std::fs::remove_file(&published).unwrap();
    std::fs::write(&archive, "a second download would fail").unwrap();
    std::fs::write(lab.bed.file("state/.aws/kvstore-one/terraform/.terraform.lock.hcl"), "# edited").unwrap();
    assert_eq!(plan("one", 10), "version plan show ");
    assert_eq!(plan("two", 10), "version init plan show ");
}

/// Returns how many instances were launched before the load balancer, whose creation then fails to save its wait.
fn launches_before_balancer(lab: &TerraformTestBed) -> usize {
    let refusal = crate::commands::reject_rule("CreateLoadBalancer", 400, "ValidationError", "failed");
    lab.bed.proxy.reset(vec![refusal], 0);
    lab.bed.run_to_completion(lab.command(UP)).exits(14);

    let changes = lab.changes();
    let balancer = changes.iter().position(|action| action == "CreateLoadBalancer").expect("a load balancer");
    changes[..balancer].iter().filter(|action| *action == "RunInstances").count()
}

#[test]
#[ignore = "deep: terraform"]
fn balancer_in_its_own_subnets_does_not_wait_for_gateways_or_instances() {
    let Some(lab) = TerraformTestBed::start() else { return };
    write_spec(&lab.bed, "");
    lab.bed.client().configure(&json!({ "nat_pending": 3600.0 }));

    let mut kvctl = lab.start_until(UP, "CreateLoadBalancer", 1);

    assert!(!lab.changes().contains(&"RunInstances".to_owned()));
    super::kit::kill_with_terraform(&mut kvctl);
}

#[test]
#[ignore = "deep: terraform"]
fn balancer_in_the_nodes_subnets_waits_for_every_instance() {
    let Some(lab) = TerraformTestBed::start() else { return };
    let file = lab.kvctl(&format!("cluster init --to - --vpc {}", create_existing_vpc(&lab.bed).0)).stdout;
    let is_kept = |line: &&str| !line.contains("public_subnet") && !line.starts_with("load_balancer");
    let lines: Vec<&str> = file.lines().filter(is_kept).chain(["load_balancer: internal\n"]).collect();
    std::fs::write(lab.bed.file("cluster.yaml"), lines.join("\n")).unwrap();

    assert_eq!(launches_before_balancer(&lab), 3);
}
