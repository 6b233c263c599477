//! Plans that leave something unchecked. They exit with 11 until a person accepts that.

use std::fs;

use serde_json::{Value, json};

use super::write;
use crate::command::TestHome;

const CHANGES: &str = "verify sg-rules --changes";

/// Returns a plan that creates one resource.
fn plan(kind: &str, values: &Value) -> String {
    let resource =
        json!({"address": format!("{kind}.this"), "mode": "managed", "type": kind, "name": "this", "values": values});
    json!({"format_version": "1.2", "complete": true, "planned_values": {"root_module": {"resources": [resource]}}})
        .to_string()
}

fn private_group(name: &str) -> String {
    let rule = json!({"protocol": "tcp", "from_port": 5432, "to_port": 5432, "cidr_blocks": ["10.9.0.0/16"],
        "ipv6_cidr_blocks": [], "prefix_list_ids": [], "security_groups": []});
    plan("aws_security_group", &json!({"name": name, "ingress": [rule], "egress": []}))
}

fn write_in_new_dir(home: &TestHome, name: &str, text: &str) {
    fs::create_dir_all(home.path().join(name).parent().expect("a directory")).expect("created");
    write(home, name, text);
}

fn waiver(check: &str, resource: &str) -> String {
    format!("waivers: [{{check: {check}, resource: '{resource}', reason: reviewed, until: 2999-01-01}}]\n")
}

#[test]
fn public_database_behind_another_stacks_group_needs_a_waiver() {
    let home = TestHome::new();
    let database = json!({"publicly_accessible": true, "vpc_security_group_ids": ["sg-0123456789abcdef0"]});
    write(&home, "plan.json", plan("aws_db_instance", &database));

    for (resource, exit) in [("aws_db_instance.other", 11), ("aws_db_instance.this", 0)] {
        write(&home, "policy.yaml", waiver("KV-OPEN-007", resource));
        let output = home.run(&format!("{CHANGES} plan.json -f policy.yaml --fail-on high"));
        assert_eq!(output.exit, exit, "{output}");
    }
}

#[test]
fn misspelled_row_is_unknown_and_its_waiver_accepts_no_violation() {
    let home = TestHome::new();
    let row = "denied: [{from: 10.9.0.0/16, to: production_db, reason: staging stays out}]\n";
    let waived = format!("{row}{}", waiver("KV-OPEN-006", "similar/production_db"));

    for (group, exits) in [("production_db", [10, 10]), ("production-db", [11, 0]), ("staging-db", [0, 0])] {
        write(&home, "plan.json", private_group(group));
        for (policy, exit) in [row, &waived].into_iter().zip(exits) {
            write(&home, "policy.yaml", policy);
            let output = home.run(&format!("{CHANGES} plan.json -f policy.yaml"));
            assert_eq!(output.exit, exit, "{group}: {output}");
        }
    }
}

#[test]
fn only_a_unit_that_terragrunt_would_plan_is_missed() {
    let exclude =
        |condition: &str, action: &str| format!("exclude {{\n  if = {condition}\n  actions = [\"{action}\"]\n}}\n");
    for (file, text, is_missed) in [
        ("prod/db/terragrunt.hcl", String::new(), true),
        ("prod/db/terragrunt.hcl", "not HCL {".to_owned(), true),
        ("prod/db/terragrunt.hcl", "skip = true".to_owned(), false),
        ("prod/db/terragrunt.hcl", exclude("true", "all"), false),
        ("prod/db/terragrunt.hcl", exclude("true", "destroy"), true),
        ("prod/db/terragrunt.hcl", exclude("local.is_off", "plan"), true),
        ("prod/.terragrunt-stack/db/terragrunt.hcl", String::new(), true),
        ("prod/app/.terragrunt-cache/x/terragrunt.hcl", String::new(), false),
        (".old/db/terragrunt.hcl", String::new(), false),
        ("sandbox/db/terragrunt.hcl", String::new(), false),
        ("sandbox/db/inner/terragrunt.hcl", String::new(), true),
        ("terragrunt.hcl", "remote_state {}".to_owned(), false),
        ("prod/terragrunt.hcl", "terraform { source = \"m//${path_relative_to_include()}\" }".to_owned(), false),
        ("prod/terragrunt.hcl", "terraform { source = \"../m\" }".to_owned(), true),
        ("prod/terragrunt.hcl", "include \"root\" {}".to_owned(), true),
    ] {
        let home = TestHome::new();
        write_in_new_dir(&home, "live/prod/app/terragrunt.hcl", "");
        write_in_new_dir(&home, "plans/prod/app/tfplan.json", &private_group("app"));
        write(&home, "live/.terragrunt-excludes", "# trials\n./sandbox/*\n");
        write_in_new_dir(&home, &format!("live/{file}"), &text);
        write(&home, "live/prod/app/main.tf", "resource \"aws_security_group\" \"this\" {}");

        let output = home.run(&format!("{CHANGES} plans --source-dir live"));
        assert_eq!(output.exit, if is_missed { 11 } else { 0 }, "{file}: {text}\n{output}");
        let allowed = home.run(&format!("{CHANGES} plans --source-dir live --allow-missing-units"));
        assert!(allowed.exit == 0 && allowed.stderr.contains("left no plan") == is_missed, "{file}: {allowed}");
    }
}

#[test]
fn plans_in_one_file_are_counted_against_the_units() {
    let home = TestHome::new();
    ["a", "b", "c"].iter().for_each(|unit| write_in_new_dir(&home, &format!("{unit}/terragrunt.hcl"), ""));
    for (count, exit) in [(1, 0), (2, 11), (3, 0)] {
        write(&home, "all.json", private_group("app").repeat(count));
        assert_eq!(home.run(&format!("{CHANGES} --from terraform-plan all.json")).exit, exit, "{count}");
    }
}
