//! `kvctl verify sg-rules --all-groups` and `--changes` on files, as a pipeline runs them.
//!
//! The plan is one that Terraform made. Its configuration lies in a subdirectory of a repository.

mod first_try;
mod unchecked;

use std::fs;

use serde_json::{Value, json};

use crate::command::TestHome;

const CHANGES: &str = "verify sg-rules --changes --from terraform-plan";
const ALL_GROUPS: &str = "verify sg-rules --all-groups --from";

fn repository() -> TestHome {
    let (home, fixture) =
        (TestHome::new(), crate::documents::repository_root().join("infra/src/verify/exposure/fixtures/review"));
    for dir in [".git", "net/group", "net/.terraform"] {
        fs::create_dir_all(home.path().join(dir)).expect("a directory");
    }
    for file in ["main.tf", "group/main.tf", "plan.json", "before.json"] {
        fs::copy(fixture.join(file), home.path().join("net").join(file)).expect("a copy");
    }
    home
}

fn write(home: &TestHome, name: &str, text: impl AsRef<[u8]>) {
    fs::write(home.path().join(name), text).expect("written");
}

#[test]
fn comment_lists_new_openings_and_all_changes() {
    insta::assert_snapshot!(repository().run(&format!("{CHANGES} net/plan.json -o markdown")), @r"
    ## kvctl verify: FAIL

    The plan opens traffic in 2 security groups and closes traffic in 1.

    | severity | finding | where | what to do |
    |---|---|---|---|
    | **high** | the internet (0.0.0.0/0) may reach tcp/23 (Telnet) of aws\_security\_group.widened; whether the packet arrives is not known (KV-OPEN-001) | net/main.tf:54 | limit the rules to your own addresses, or remove them and use Session Manager |
    | **high** | the internet (0.0.0.0/0) may reach tcp/6379 (Redis) of module.cache.aws\_security\_group.this\[0\]; whether the packet arrives is not known (KV-OPEN-002) | net/group/main.tf:13 | allow only the security group of the database's clients |
    | **info** | aws\_eip.nat.public\_ip may reach tcp/22 of module.cache.aws\_security\_group.this\[0\]; the plan creates the source (KV-OPEN-005) | net/group/main.tf:13 | nothing, if these addresses are still yours or your partners' |
    | **info** | aws\_eip.nat.public\_ip may reach tcp/5432 of aws\_security\_group.widened; the plan creates the source (KV-OPEN-005) | net/main.tf:57 | nothing, if these addresses are still yours or your partners' |

    ```diff
    @@ aws_security_group.narrowed @@
    - closes inbound: tcp/22 from some addresses (sensitive)
    @@ aws_security_group.widened @@
    + opens inbound: tcp/23 from 0.0.0.0/0
    + opens inbound: tcp/5432 from 10.0.0.0/16
    + opens inbound: tcp/5432 from aws_eip.nat.public_ip
    + opens inbound: tcp/8080 from module.cache.aws_security_group.this[0]
    @@ module.cache.aws_security_group.this[0] @@
    + opens inbound: tcp/6379 from 0.0.0.0/0
    + opens inbound: tcp/22 from aws_eip.nat.public_ip
    ```
    exit 10
    ");
}

#[test]
fn plan_that_changes_no_rule_exposes_forwarded_and_ipv6_targets() {
    let home = TestHome::new();
    let fixture = crate::documents::repository_root().join("infra/src/verify/exposure/fixtures/edge");
    for file in ["plan.json", "main.tf"] {
        fs::copy(fixture.join(file), home.path().join(file)).expect("a copy");

        // The result is the same without and with the source.
        let output = home.run(&format!("{CHANGES} plan.json -o json"));
        let report: Value = serde_json::from_str(&output.stdout).unwrap_or_else(|_| panic!("{output}"));
        let opens = report["changes"][0]["opens"].as_array().into_iter().flatten();
        let opens: Vec<&Value> = opens.filter(|row| row["certain"] == true).map(|row| &row["summary"]).collect();
        let expected = [
            "tcp/22 from 0.0.0.0/0 to aws_autoscaling_group.behind",
            "tcp/22 from ::/0 to aws_autoscaling_group.v6",
            "tcp/22 from 0.0.0.0/0 to aws_instance.bastion",
        ];
        assert_eq!(opens, expected);
        assert!(output.exit == 10 && !output.stdout.contains("aws_launch_template"), "{output}");

        let notes = report["notes"].as_array().expect("notes");
        assert!(notes.len() == 1 && notes[0].to_string().contains("exposes aws_lb.shop"), "{output}");
    }
}

#[test]
fn sarif_paths_are_relative_to_the_repository() {
    let home = repository();
    let (mut command, dir) = (home.command(&format!("{CHANGES} - -o sarif")), home.path().join("net"));
    let output = command
        .stdin(fs::File::open(dir.join("plan.json")).expect("a plan"))
        .current_dir(dir)
        .output()
        .expect("kvctl runs");
    let log: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let expected = json!({"artifactLocation": {"uri": "net/group/main.tf"}, "region": {"startLine": 13}});
    assert_eq!(log["runs"][0]["results"][1]["locations"][0]["physicalLocation"], expected);
}

#[test]
fn no_format_shows_a_sensitive_address() {
    let home = repository();
    for mode in ["--changes", "--all-groups --write-baseline known.json"] {
        for format in ["table", "json", "jsonl", "sarif", "junit", "markdown"] {
            let output = home.run(&format!("verify sg-rules {mode} --from terraform-plan net/plan.json -o {format}"));
            assert!(output.exit == 10 && !output.to_string().contains("192.0.2."), "{output}");
        }
    }
    assert!(!fs::read_to_string(home.path().join("known.json")).expect("a baseline").contains("192.0.2."));
    let output =
        home.run(&format!("{ALL_GROUPS} terraform-plan net/plan.json --baseline known.json --fail-on info -o junit"));
    assert!(output.exit == 0 && !output.stdout.contains("<failure"), "{output}");
}

#[test]
fn expired_waiver_fails_a_change_only_through_its_opening() {
    let home = repository();
    let waiver = |id, group, year| {
        format!("- {{check: KV-OPEN-00{id}, resource: {group}, reason: meant, until: {year}-01-01}}\n")
    };
    for (year, exit) in [(2999, 0), (2020, 10)] {
        write(
            &home,
            "policy.yaml",
            format!(
                "waivers:\n{}{}{}",
                waiver(1, "legacy", 2020),
                waiver(1, "widened", year),
                waiver(2, "cache", 2999)
            ),
        );
        let output = home.run(&format!("{CHANGES} net/plan.json -f policy.yaml"));
        assert!(output.exit == exit && output.stderr.contains("for legacy expired"), "{output}");
    }
}

#[test]
fn binary_plan_is_shown_in_its_directory() {
    let home = repository();
    write(&home, "net/tfplan", b"PK\x03\x04\xff");
    testkit::executable::write(
        &home.path().join("tf"),
        "#!/bin/sh\n[ \"$1 $2\" = 'show -json' ] && [ -f \"$4\" ] && /bin/cat plan.json\n",
    );
    let output = home.run_with(&format!("{CHANGES} net/tfplan"), &[("KVCTL_TERRAFORM", "tf")]);
    assert_eq!(output.to_string(), home.run(&format!("{CHANGES} net/plan.json")).to_string());
    for input in ["net/tfplan", "net", "net/main.tf", "net/before.json", "-"] {
        let output = home.run(&format!("{CHANGES} {input}"));
        assert!(output.exit == 2 && output.stderr.contains("terraform show -json"), "{output}");
    }
    assert_eq!(home.run(&format!("{CHANGES} net/plan.json --source-dir .")).exit, 2);
    assert_eq!(home.run(&format!("{ALL_GROUPS} terraform-state net/before.json")).exit, 10);
}

#[test]
fn explicit_threshold_applies_to_unknown_rules_of_a_listing() {
    let home = TestHome::new();
    let (list, open) = (json!([{"PrefixListId": "pl-1"}]), json!([{"CidrIpv6": "::/0", "Description": "all"}]));
    for (port, key, peers, token, flags, exit) in [
        (443, "PrefixListIds", &list, None, "", 11),
        (443, "PrefixListIds", &list, None, "--fail-on low", 0),
        (22, "PrefixListIds", &list, None, "--fail-on high", 11),
        (22, "Ipv6Ranges", &open, None, "", 10),
        (443, "Ipv6Ranges", &open, Some("more"), "--fail-on critical", 11),
    ] {
        let rule = json!({"IpProtocol": "tcp", "FromPort": port, "ToPort": port, key: peers});
        let groups = json!([{"GroupId": "sg-1", "GroupName": "web", "IpPermissions": [rule]}]);
        write(&home, "groups.json", json!({"SecurityGroups": groups, "NextToken": token}).to_string());
        let output = home.run(&format!("{ALL_GROUPS} describe-security-groups groups.json {flags}"));
        assert_eq!(output.exit, exit, "{output}");
    }
    assert!(
        home.run(&format!("{ALL_GROUPS} terraform-state groups.json"))
            .stderr
            .contains("--from describe-security-groups")
    );
}

#[test]
fn binary_plan_is_shown_by_the_tool_that_can_read_it() {
    let home = repository();
    write(&home, "net/tfplan", b"PK\x03\x04\xff");
    testkit::executable::write(&home.path().join("terraform"), "#!/bin/sh\necho another version >&2; exit 1\n");
    testkit::executable::write(&home.path().join("tofu"), "#!/bin/sh\n/bin/cat plan.json\n");
    let path = home.path().to_string_lossy().into_owned();
    let output = home.run_with(&format!("{CHANGES} net/tfplan"), &[("PATH", &path)]);
    assert_eq!(output.to_string(), home.run(&format!("{CHANGES} net/plan.json")).to_string());
}

#[test]
fn tofu_file_replaces_its_twin_only_for_opentofu_and_syntax_errors_are_named() {
    let home = repository();
    let read = |name: &str| fs::read_to_string(home.path().join(name)).expect("a file");
    let mut plan: Value =
        serde_json::from_str(&read("net/plan.json").replace("terraform.io", "opentofu.org")).expect("JSON");
    plan.as_object_mut().expect("an object").remove("complete");
    write(&home, "net/tofu.json", plan.to_string());
    write(&home, "net/main.tofu", read("net/main.tf"));
    for (plan, used, ignored) in [("plan", "net/main.tf:", "main.tofu"), ("tofu", "net/main.tofu:", "net/main.tf:")] {
        let output = home.run(&format!("{CHANGES} net/{plan}.json"));
        assert!(output.stdout.contains(used) && !output.stdout.contains(ignored), "{output}");
    }
    write(&home, "net/main.tf", "locals {\n  a = = 1\n}\n");
    for (flag, exit) in [("", 10), ("--source-dir net", 2)] {
        let output = home.run(&format!("{CHANGES} net/plan.json {flag}"));
        assert!(output.exit == exit && output.stderr.contains("net/main.tf:2: cannot be parsed as HCL"), "{output}");
        assert!(!output.stderr.contains("not found"), "{output}");
    }
}

#[test]
fn rule_that_may_be_turned_off_blocks_a_plan_only_with_strict() {
    let home = TestHome::new();
    let constant = |value: Value| json!({"constant_value": value});
    let expressions = json!({
        "type": constant("ingress".into()), "protocol": constant("tcp".into()), "from_port": constant(22.into()),
        "to_port": constant(22.into()), "cidr_blocks": constant(json!(["0.0.0.0/0"])),
    });
    let rule = json!({
        "address": "aws_security_group_rule.debug", "mode": "managed", "type": "aws_security_group_rule", "name": "debug",
        "count_expression": {"references": ["var.debug"]}, "expressions": expressions,
    });
    let plan = json!({
        "format_version": "1.2", "planned_values": {"root_module": {}},
        "configuration": {"root_module": {"resources": [rule]}},
    });
    write(&home, "plan.json", plan.to_string());
    for (flag, exit, text) in [("", 0, "checked only with --strict"), ("--strict", 11, "KV-OPEN-007")] {
        let output = home.run(&format!("{CHANGES} plan.json {flag}"));
        assert!(output.exit == exit && output.to_string().contains(text), "{output}");
    }
}

/// The layout is that of Terragrunt 1.0. One unit has a local source, and the other a remote one.
#[test]
fn units_of_terragrunt_are_checked_together() {
    let home = repository();
    let plan = fs::read_to_string(home.path().join("net/plan.json")).expect("a plan");
    for (unit, source) in [("a", "../..//net"), ("prod/b", "git::https://example.com/m.git//net")] {
        let working = format!("live/{unit}/.terragrunt-cache/x/y/net");
        for dir in [format!("{working}/group"), format!("plans/{unit}")] {
            fs::create_dir_all(home.path().join(dir)).expect("a directory");
        }
        for file in ["main.tf", "group/main.tf", "plan.json"] {
            fs::copy(home.path().join("net").join(file), home.path().join(&working).join(file)).expect("a copy");
        }
        write(&home, &format!("{working}/.terragrunt-module-manifest"), "");
        write(&home, &format!("live/{unit}/terragrunt.hcl"), format!("terraform {{\n  source = \"{source}\"\n}}\n"));
        write(&home, &format!("plans/{unit}/tfplan.json"), plan.replace("sg-", &format!("sg-{}", unit.len())));
    }
    write(&home, "all.json", format!("{plan}\n{}", plan.replace("sg-", "sg-2")));
    let redis = |input: &str| {
        let output = home.run(&format!("{CHANGES} {input} -o json"));
        let report: Value = serde_json::from_str(&output.stdout).unwrap_or_else(|_| panic!("{output}"));
        let findings = report["findings"].as_array().into_iter().flatten().filter(|one| one["id"] == "KV-OPEN-002");
        findings
            .map(|one| format!("{} {}", one["resource"]["id"], one["location"]["file"]).replace('"', ""))
            .collect::<Vec<_>>()
    };
    let group = "module.cache.aws_security_group.this[0]";
    assert_eq!(redis("live/a/plan.json"), [format!("{group} net/group/main.tf")]);
    let by_unit = [format!("a/{group} net/group/main.tf"), format!("prod/b/{group} live/prod/b/terragrunt.hcl")];
    assert_eq!(redis("plans --source-dir live"), by_unit);
    assert_eq!(redis("all.json"), ["unit1", "unit2"].map(|unit| format!("{unit}/{group} net/group/main.tf")));
}

#[test]
fn units_of_a_terragrunt_stack_are_checked_and_counted() {
    let home = repository();
    let unit = "prod/.terragrunt-stack/edge/.terragrunt-stack/bastion";
    let quiet = json!({"format_version": "1.2", "complete": true, "planned_values": {"root_module": {}}}).to_string();
    let open = fs::read_to_string(home.path().join("net/plan.json")).expect("a plan");
    for (dir, plan) in [("shared", &quiet), (unit, &open), ("shared/.terragrunt-cache/copy", &open)] {
        fs::create_dir_all(home.path().join("plans").join(dir)).expect("a directory");
        write(&home, &format!("plans/{dir}/tfplan.json"), plan);
    }
    fs::create_dir_all(home.path().join(unit)).expect("a directory");
    fs::copy(home.path().join("net/main.tf"), home.path().join(unit).join("main.tf")).expect("a copy");
    std::os::unix::fs::symlink(".", home.path().join("plans/loop")).expect("a link");

    let output = home.run(&format!("{CHANGES} plans -o json"));
    let report: Value = serde_json::from_str(&output.stdout).unwrap_or_else(|_| panic!("{output}"));
    assert!(output.exit == 10 && output.stderr.contains("read 2 plans from plans"), "{output}");
    assert_eq!(report["notes"][1], "plans/loop was not searched for plans: it is a symbolic link");
    assert_eq!(report["findings"][0]["location"]["file"], "prod/terragrunt.stack.hcl");
}

#[test]
fn empty_policy_and_empty_exception_are_warnings_even_if_quiet() {
    let home = repository();
    let row = |from| {
        format!(
            "denied: [{{from: 10.0.0.0/8, to: '*', ports: [5432, 3306], except: [{{from: '{from}', ports: 5432}}], reason: a}}]"
        )
    };
    for (policy, warning, is_violated) in [
        ("# to do\n".to_owned(), "warning: policy.yaml: the file is empty", false),
        (row(""), "warning: policy.yaml: denied[0].except[0].from is empty", true),
        (row("10.0.0.0/8"), "", false),
    ] {
        write(&home, "policy.yaml", policy);
        let output = home.run(&format!("{CHANGES} net/plan.json -f policy.yaml --quiet"));
        assert!(output.stderr.starts_with(warning) && output.stderr.is_empty() == warning.is_empty(), "{output}");
        assert_eq!(output.stdout.contains("allows tcp/5432 from 10.0.0.0/8"), is_violated, "{output}");
    }
}

#[test]
fn policy_may_name_groups_of_other_stacks_unless_strict() {
    let home = repository();
    write(&home, "policy.yaml", "denied: [{from: internet, to: orders, reason: audit}]");
    for input in [format!("{CHANGES} net/plan.json"), format!("{ALL_GROUPS} terraform-state net/before.json")] {
        let line = format!("{input} -f policy.yaml --fail-on critical");
        let output = home.run(&line);
        assert!(output.exit == 0 && output.stderr.contains("not checked here: orders"), "{output}");
        assert_eq!(home.run(&format!("{line} --strict")).exit, 11);
    }
}

#[test]
fn github_action_works_against_a_mock_of_the_api() {
    let tests = crate::documents::repository_root().join(".github/actions/test_actions.py");
    let mut python = std::process::Command::new("python3");
    let Ok(output) = python.arg("-B").arg(tests).env("KVCTL", env!("CARGO_BIN_EXE_kvctl")).output() else {
        return testkit::skip("the GitHub action's tests: python3 is missing");
    };
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
