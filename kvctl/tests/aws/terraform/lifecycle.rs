//! Creates and deletes the reference network with Terraform, including reruns, dry runs and kept data.

use super::kit::{DOWN, STATE_BUCKET, TerraformTestBed, UP};
use crate::commands::references::write_spec;
use crate::commands::{defaults, used_account};
use crate::network::reference_lines;
use crate::terminal::TerminalRun;
use crate::{backups, harness};

const PLAN: &str = "cluster plan --provider aws --engine terraform";

#[test]
#[ignore = "deep: terraform"]
fn creates_and_deletes_reference_network() {
    let Some(lab) = TerraformTestBed::start() else { return };
    lab.bed.enforce_policy_parts(harness::ALL_POLICY_PARTS, "");
    let before = lab.inventory();
    lab.bed.client().configure(&serde_json::json!({ "late_tag_denials": 1 }));
    let run = lab.kvctl(UP);
    lab.bed.assert_nothing_denied();
    for text in ["default group yet; trying again", "6 aws_subnet", "0.51 USD an hour, 371 a month"] {
        assert!(run.stderr.contains(text), "{text}: {run}");
    }
    lab.inventory().assert_lines(&reference_lines(), run.exits(0));
    crate::drift::terraform::check_sample(&lab);
    let run = lab.kvctl(DOWN);
    lab.bed.assert_nothing_denied();
    lab.inventory().assert_lines(&before.lines, run.exits(0));
}

#[test]
#[ignore = "deep: terraform"]
fn up_and_down_are_idempotent() {
    let Some(lab) = TerraformTestBed::start() else { return };
    let before = lab.inventory();
    let run = lab.kvctl(PLAN);
    run.exits(10);
    assert_eq!(lab.changes(), [""; 0], "a plan changes nothing: {run}");
    for expected in ["create   state bucket", "create   module.vpc.aws_vpc.main[0]  kvstore-dev-vpc", "0 to destroy"] {
        assert!(run.stdout.contains(expected), "{expected}: {run}");
    }
    let refused = lab.kvctl("cluster up --provider aws --engine terraform");
    assert!(refused.exits(13).stderr.contains("--yes"), "{refused}");
    assert_eq!(lab.changes(), [""; 0], "{refused}");

    let run = lab.kvctl(UP);
    run.exits(0);
    let census = lab.inventory();
    census.assert_lines(&reference_lines(), &run);
    for (whose, tags) in &census.tags {
        assert_eq!(tags.get("ManagedBy").map(String::as_str), Some("terraform"), "{whose}");
    }
    let states = lab.bed.inventory();
    let bucket = states.of_kind("bucket").into_iter().find(|line| line.contains(STATE_BUCKET)).expect("a state bucket");
    assert!(bucket.ends_with("versioning=Enabled encryption=AES256 private=true"), "{bucket}");

    // The context remembers the engine.
    for line in [UP, "cluster up --yes", "cluster plan", "terraform plan", "terraform bootstrap"] {
        let run = lab.kvctl(line);
        run.exits(0);
        assert_eq!(lab.changes(), [""; 0], "{line}: {run}");
        assert!(run.stdout.to_lowercase().contains("no changes"), "{line}: {run}");
    }
    for (line, expected) in [
        ("verify all kvstore-dev --provider aws", "PASS  "),
        ("cluster status", "HEALTHY"),
        ("cluster list", "aws us-east-1 123456789012"),
        ("context show -o json", "elb.amazonaws.com"),
    ] {
        let run = lab.kvctl(line);
        assert!(run.exits(0).stdout.contains(expected), "{line}: {run}");
    }
    super::existing::check_addresses_without_index(&lab);

    let run = lab.kvctl(DOWN);
    run.exits(0);
    lab.inventory().assert_lines(&before.lines, &run);
    let again = lab.kvctl(DOWN);
    assert!(again.exits(0).stdout.contains("nothing to delete"), "{again}");
}

#[test]
#[ignore = "deep: terraform"]
fn down_keeps_volumes_and_up_imports_them() {
    let Some(lab) = TerraformTestBed::start() else { return };
    lab.kvctl(UP).exits(0);
    let volumes = || {
        let census = lab.inventory();
        ["a1", "b1", "c1"].map(|node| census.id(&format!("kvstore-dev-vol-{node}")).to_owned())
    };
    let before = volumes();
    let keep = DOWN.replace(" --delete-data", "");
    let run = lab.kvctl(&format!("{keep} --dry-run"));
    run.exits(10);
    assert!(run.stdout.contains("keep     kvstore-dev-vol-a1") && !run.stdout.contains("aws_ebs_volume"), "{run}");
    assert_eq!(lab.changes(), [""; 0], "{run}");
    let run = lab.kvctl(&keep);
    assert!(run.exits(0).stdout.contains("kept      3 data volumes"), "{run}");
    let kinds: Vec<String> =
        lab.inventory().lines.iter().map(|line| line.split(' ').next().unwrap_or("").to_owned()).collect();
    assert_eq!(kinds, ["bucket", "volume", "volume", "volume"], "{run}");
    let run = lab.kvctl(UP);
    assert!(run.exits(0).stderr.contains("import   module.nodes.aws_ebs_volume.data[\"a1\"]"), "{run}");
    lab.inventory().assert_lines(&reference_lines(), &run);
    assert_eq!(volumes(), before, "the same disks");

    let screen = TerminalRun::start(&lab.command(&format!("{DOWN} --dry-run")), 80).exits(10);
    assert!(screen.contains(r#"3 lb_target_group_attachment: node["a1"], node["b1"], node["c1"]"#), "{screen}");
    assert!(!screen.contains("arn:"), "{screen}");

    super::managers::check_sdk_refusal_and_delete(&lab);
}

#[test]
#[ignore = "deep: terraform"]
fn down_keeps_backups_also_with_force_destroy_in_the_state() {
    let Some(lab) = TerraformTestBed::start() else { return };
    lab.bed.enforce_policy_parts(harness::ALL_POLICY_PARTS, "");
    lab.kvctl(UP).exits(0);
    // Release 0.3.0 wrote such a state.
    let (client, path) = (lab.bed.client(), format!("/{STATE_BUCKET}/kvstore-dev/terraform.tfstate"));
    let mut state = client.s3("GET", &path, "").json();
    let bucket = state["resources"].as_array_mut().unwrap().iter_mut().find(|one| one["type"] == "aws_s3_bucket");
    let force_destroy = &mut bucket.unwrap()["instances"][0]["attributes"]["force_destroy"];
    assert_eq!(std::mem::replace(force_destroy, true.into()), false);
    assert_eq!(client.s3("PUT", &path, &state.to_string()).status, 200);
    let beside_state = format!("/{STATE_BUCKET}/kvstore-dev/backup.jsonl");
    client.s3("PUT", &beside_state, "precious");

    backups::check_down_keeps_backups(&lab.bed, &|line| lab.kvctl(line), UP, DOWN);
    assert_eq!([&path, &beside_state].map(|key| client.s3("GET", key, "").status), [404, 200]);
    // The other engine can reuse the bucket too.
    lab.kvctl(harness::UP).exits(0);
}

#[test]
#[ignore = "deep: terraform"]
fn works_in_a_region_that_is_newer_than_terraform_and_through_stale_answers() {
    const REGION: &str = "ap-southeast-6";
    let Some(lab) = TerraformTestBed::start() else { return };
    // The emulator has no public image parameters in new regions.
    let image = lab
        .bed
        .client()
        .in_region(REGION)
        .ec2("RegisterImage", &[("Name", "any"), ("Architecture", "x86_64"), ("RootDeviceName", "/dev/xvda")]);
    let keys = format!("region: {REGION}\nzones: [{REGION}a]\nreplicas: 1\naccept_zone_outage: true\n");
    write_spec(&lab.bed, &format!("{keys}image: {}\n", image.value("imageId")));
    lab.bed.client().configure(&serde_json::json!({ "stale": 0.7 }));

    lab.kvctl("cluster up -f cluster.yaml --engine terraform --skip-preflight --yes").exits(0);
    lab.kvctl(DOWN).exits(0);

    assert!(lab.bed.client().settings()["stale_answers"].as_u64() > Some(5));
    assert!(!lab.bed.client().in_region(REGION).ec2("DescribeVpcs", &[]).body.contains("kvstore-dev"));
}

#[test]
#[ignore = "deep: terraform"]
fn organisations_environment_and_project_tags_are_set() {
    let Some(lab) = TerraformTestBed::start() else { return };
    let kvctl = |line: &str| lab.kvctl(&line.replace("cluster.yaml", "cluster.yaml --engine terraform"));
    used_account::set_environment_and_project_tags(&lab.bed, defaults::ONE_NODE, kvctl);

    let inventory = lab.bed.inventory();
    let (_, tags) = inventory.tags.iter().find(|(whose, _)| whose.ends_with(STATE_BUCKET)).expect("the shared bucket");
    assert_eq!(tags["Project"], "kvstore");
}
