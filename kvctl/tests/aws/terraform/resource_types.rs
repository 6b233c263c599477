//! Compares the table of resource types of `verify sg-rules` with the provider's schema and with Terraform's plans.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::kit::TerraformTestBed;

const TABLE: &str = include_str!("../../../../infra/src/verify/terraform/inventory/resource_types.yaml");
const CONFIGURATION: &str = include_str!("resource_types.tf");

/// A type needs a row if it has an argument whose path contains one of these.
const NEEDS_ROW: [&str; 11] = [
    "security_group",
    "publicly_accessible",
    "assign_public_ip",
    "launch_template",
    "allocation_id",
    "target_group_arn",
    "target_group_identifier",
    "target_arns",
    "load_balancer_arns",
    "endpoint_configuration.endpoint_id",
    "vpc_origin_endpoint_config",
];
/// Arguments that only look like those.
const LOOKALIKES: [&str; 3] = ["is_publicly_accessible", "input_security_group", "ipam_pool_allocation_id"];

/// Adds the dotted path of each argument of a block's schema. Attributes that only the provider sets are left out.
fn collect_arguments(block: &Value, prefix: &str, paths: &mut BTreeSet<String>) {
    for (name, attribute) in block["attributes"].as_object().into_iter().flatten() {
        if attribute["optional"] == true || attribute["required"] == true {
            let path = format!("{prefix}{name}");
            collect_arguments(&attribute["nested_type"], &format!("{path}."), paths);
            // Such a type looks like `["set", ["object", FIELDS]]`.
            let fields = attribute["type"][1][1].as_object().into_iter().flatten();
            paths.extend(fields.map(|(field, _)| format!("{path}.{field}")));
            paths.insert(path);
        }
    }
    for (name, nested) in block["block_types"].as_object().into_iter().flatten() {
        collect_arguments(&nested["block"], &format!("{prefix}{name}."), paths);
    }
}

/// Returns the path of each attribute that a row names.
fn named_attributes(row: &Value) -> Vec<String> {
    let prefix = row["in"].as_str().map(|block| format!("{block}.")).unwrap_or_default();
    let public = &row["public"];
    let lists = [&row["groups"], &row["subnets"], &public["if"], &public["maybe"], &public["unless"]];
    let named =
        lists.into_iter().filter_map(Value::as_array).flatten().chain([&row["cluster"][0], &row["subnet_group"][0]]);
    named.filter_map(|one| Some(format!("{prefix}{}", one.as_str()?.split('=').next()?))).collect()
}

fn initialized_bed() -> Option<TerraformTestBed> {
    let lab = TerraformTestBed::start()?;
    std::fs::write(lab.bed.file("main.tf"), CONFIGURATION).expect("written");
    lab.run_terraform("init -input=false");
    Some(lab)
}

#[test]
fn table_has_a_row_for_each_type_of_the_schema_that_needs_one() {
    let Some(lab) = initialized_bed() else { return };
    let schema: Value = serde_json::from_str(&lab.run_terraform("providers schema -json")).expect("JSON");
    let types = &schema["provider_schemas"]["registry.terraform.io/hashicorp/aws"]["resource_schemas"];
    let mut arguments: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
    for (kind, schema) in types.as_object().expect("types") {
        collect_arguments(&schema["block"], "", arguments.entry(kind).or_default());
    }
    let table: Value = serde_yaml::from_str(TABLE).expect("YAML");
    let rows = table["types"].as_object().expect("rows");

    let mut faults = Vec::new();
    for (kind, paths) in arguments.iter().filter(|(kind, _)| !rows.contains_key(**kind)) {
        let contains_any = |path: &str, parts: &[&str]| parts.iter().any(|part| path.contains(part));
        let telling = paths.iter().find(|path| contains_any(path, &NEEDS_ROW) && !contains_any(path, &LOOKALIKES));
        faults.extend(telling.map(|path| format!("{kind} has {path}, but no row")));
    }
    for (kind, row) in rows {
        let other_types = [&row["cluster"][1], &row["subnet_group"][1]].into_iter().filter_map(Value::as_str);
        for kind in other_types.chain([kind.as_str()]) {
            if !arguments.contains_key(kind) || !rows.contains_key(kind) {
                faults.push(format!("the schema or the table lacks {kind}"));
            }
        }
        let is_missing = |path: &String| arguments.get(kind.as_str()).is_none_or(|paths| !paths.contains(path));
        faults.extend(named_attributes(row).into_iter().filter(is_missing).map(|path| format!("{kind} has no {path}")));
    }

    assert!(arguments.len() > 1_500, "{}", arguments.len());
    assert!(faults.is_empty(), "{faults:#?}");
}

#[test]
#[ignore = "deep: differential"]
fn public_resources_of_a_real_plan_are_reported_and_their_private_twins_are_not() {
    let Some(lab) = initialized_bed() else { return };
    lab.run_terraform("apply -auto-approve -var stage=network");
    // Without the source, kvctl has only the plan's references to go by.
    std::fs::create_dir(lab.bed.file("apart")).expect("created");
    let check = |stage: &str| {
        lab.run_terraform(&format!("plan -refresh=false -out tfplan -var stage={stage}"));
        let plan = lab.run_terraform("show -json tfplan");
        [".", "apart"].map(|dir| {
            std::fs::write(lab.bed.file(&format!("{dir}/plan.json")), &plan).expect("written");
            let mut command = lab.command("verify sg-rules --changes --strict plan.json -o json");
            command.current_dir(lab.bed.file(dir));
            lab.bed.run_to_completion(command)
        })
    };

    for run in check("private") {
        run.exits(0);
    }

    let declared =
        CONFIGURATION.lines().filter_map(|line| line.strip_prefix("resource \"")?.strip_suffix("\" \"exposed\" {"));
    let mut expected: BTreeMap<String, bool> = declared.map(|kind| (format!("{kind}.exposed[0]"), true)).collect();
    expected.insert("aws_cloudformation_stack.unclassified[0]".to_owned(), false);
    assert!(expected.len() > 10);
    for run in check("public") {
        let report: Value = serde_json::from_str(&run.exits(10).stdout).expect("JSON");
        let opened = report["changes"][0]["opens"].as_array().expect("opened traffic").iter();
        let member = |row: &Value| (row["member"].as_str().expect("a member").to_owned(), row["certain"] == true);
        assert_eq!(opened.map(member).collect::<BTreeMap<_, _>>(), expected);
    }
}
