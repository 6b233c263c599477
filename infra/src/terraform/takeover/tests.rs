//! Tests which planned actions a takeover allows and which it rejects.

use serde_json::json;

use super::*;

fn resource(address: &str, change: &Value) -> Value {
    let kind = address.split('.').find(|word| word.starts_with("aws_")).unwrap_or_default();
    json!({ "address": address, "mode": "managed", "type": kind, "change": change })
}

fn evaluate_change(address: &str, change: &Value) -> Takeover {
    let plan = json!({ "planned_values": {}, "resource_changes": [resource(address, change)] });
    Takeover::judge(&plan.to_string(), "terraform").expect("a plan")
}

/// Asserts the violation that one change causes. An empty string means none.
#[track_caller]
fn check(address: &str, change: &Value, violation: &str) {
    let reported: Vec<String> = evaluate_change(address, change).offences.into_iter().map(|one| one.what).collect();
    assert_eq!(reported.join("; "), violation, "{address}: {change}");
}

#[track_caller]
fn check_update(address: &str, before: &Value, after: &Value, violation: &str) {
    check(address, &json!({ "actions": ["update"], "before": before, "after": after }), violation);
}

#[test]
fn rejects_destroy_replace_and_create() {
    for (actions, violation) in [
        (json!(["no-op"]), ""),
        (json!(["read"]), ""),
        (json!(["create"]), "would be created, although nothing is missing"),
        (json!(["delete"]), "would be destroyed"),
        (json!(["delete", "create"]), "would be replaced for log_destination"),
        (json!(["create", "delete"]), "would be replaced for log_destination"),
        (json!(["forget"]), "has a planned action that kvctl does not know (forget)"),
        (json!([]), "has a planned action that kvctl does not know ()"),
        (json!(["create", 7]), "has a planned action that kvctl does not know (create, )"),
    ] {
        let change = json!({ "actions": actions, "replace_paths": [["log_destination"]] });
        check("module.vpc_flow.aws_flow_log.main", &change, violation);
    }
    let change = json!({ "actions": ["create"] });
    let takeover = evaluate_change(r#"module.nodes.aws_lb_target_group_attachment.node["a1"]"#, &change);
    assert_eq!((takeover.made.len(), takeover.offences.len()), (1, 0), "what cannot be imported is made");
}

#[test]
fn only_managed_by_tag_may_change() {
    let tags = |manager: &str, name: &str| json!({ "ManagedBy": manager, "Name": name });
    let both = |tags: &Value| json!({ "id": "vpc-1", "tags": tags, "tags_all": tags });
    let (ours, theirs) = (both(&tags("kvctl", "n")), both(&tags("terraform", "n")));
    check_update("module.vpc.aws_vpc.main", &ours, &theirs, "");
    check_update("module.vpc.aws_vpc.main", &theirs, &ours, "would change in tags.ManagedBy, tags_all.ManagedBy");
    let renamed = both(&tags("terraform", "other"));
    check_update("module.vpc.aws_vpc.main", &ours, &renamed, "would change in tags.Name, tags_all.Name");
    // Terraform would remove tags that others added.
    let more = both(&json!({ "ManagedBy": "kvctl", "Name": "n", "Owner": "bob" }));
    check_update("module.vpc.aws_vpc.main", &more, &theirs, "would change in tags.Owner, tags_all.Owner");
    let owner = json!({ "kvstore:cluster": "c", "CostCenter": "4711" });
    check_update(
        "module.vpc.aws_vpc.main",
        &json!({ "id": "vpc-1", "tags": {}, "tags_all": owner }),
        &both(&owner),
        "",
    );
    check_update(
        "module.vpc.aws_vpc.main",
        &both(&json!({})),
        &both(&owner),
        "would change in tags_all.CostCenter, tags_all.kvstore:cluster",
    );
    // An instance's root volume has tags too.
    let disk = |manager: &str, size: u32| json!({ "root_block_device": [{ "volume_size": size, "tags": tags(manager, "n"), "tags_all": tags("kvctl", "n") }] });
    check_update("module.nodes.aws_instance.node", &disk("kvctl", 15), &disk("terraform", 15), "");
    let larger = "would change in root_block_device.0.volume_size";
    check_update("module.nodes.aws_instance.node", &disk("kvctl", 15), &disk("terraform", 20), larger);
}

#[test]
fn allows_only_harmless_attribute_changes() {
    for (address, attribute, before, after, violation) in [
        ("aws_s3_bucket.b", "force_destroy", json!(null), json!(true), ""),
        ("aws_s3_bucket.b", "acl", json!(null), json!("public"), "would change in acl"),
        ("aws_lb.main", "enable_http2", json!(null), json!(true), ""),
        (
            "aws_lb.main",
            "xff_header_processing_mode",
            json!("preserve"),
            json!("append"),
            "would change in xff_header_processing_mode",
        ),
        ("aws_lb.main", "idle_timeout", json!(null), json!(60), "would change in idle_timeout"),
        (
            "aws_lb.main",
            "connection_logs",
            json!([{ "bucket": null, "enabled": null }]),
            json!([{ "bucket": "", "enabled": false }]),
            "",
        ),
        (
            "aws_lb.main",
            "connection_logs",
            json!([{ "bucket": "b", "enabled": true }]),
            json!([]),
            "would change in connection_logs.0",
        ),
        ("aws_ssm_parameter.secret", "value_wo_version", json!(1), json!(2), ""),
        ("aws_ssm_parameter.secret", "type", json!("SecureString"), json!("String"), "would change in type"),
        ("aws_acm_certificate.lb", "private_key", json!(null), json!("SECRET"), "would change in private_key"),
        ("aws_vpc.main", "force_destroy", json!(null), json!(true), "would change in force_destroy"),
    ] {
        let side = |value: &Value| json!({ attribute: value });
        check_update(address, &side(&before), &side(&after), violation);
    }
}

#[test]
fn unknown_after_apply_counts_as_a_change() {
    let change = |unknown: Value| json!({ "actions": ["update"], "before": { "arn": "a" }, "after": {}, "after_unknown": unknown });
    check("aws_vpc.main", &change(json!({ "arn": true })), "would change in arn");
    let same = json!({ "actions": ["update"], "before": { "arn": "a" }, "after": { "arn": "a" }, "after_unknown": { "tags": {} } });
    check("aws_vpc.main", &same, "");
    check("aws_vpc.main", &json!({ "actions": ["update"], "after_unknown": true }), "would change in ");
    let object = json!({ "actions": ["update"], "before": { "version_id": "1" }, "after": {}, "after_unknown": { "version_id": true } });
    check("aws_s3_object.artifact", &object, "");
}

#[test]
fn violations_omit_attribute_values() {
    let before = json!({ "password": "old-secret" });
    let after = json!({ "password": "new-secret" });
    let takeover = evaluate_change("aws_vpc.main", &json!({ "actions": ["update"], "before": before, "after": after }));
    assert!(!format!("{takeover:?}").contains("secret"), "{takeover:?}");
}

#[test]
fn accepts_empty_plan_and_rejects_non_plans() {
    let evaluate = |text: &str| Takeover::judge(text, "terraform");
    assert!(evaluate(r#"{"planned_values":{}}"#).is_ok_and(|takeover| takeover.is_empty()));
    for (text, reported) in [
        ("{}", "it is not a plan: it lists no changes"),
        ("[]", "it is not a plan: it lists no changes"),
        ("{", "it is not the JSON that `terraform show -json` writes"),
        (r#"{"planned_values":{},"errored":true}"#, "Terraform could not plan everything"),
        (r#"{"planned_values":{},"complete":false}"#, "Terraform could not plan everything"),
    ] {
        assert_eq!(evaluate(text).expect_err("refused").to_string(), reported);
    }
    let data = json!({ "planned_values": {}, "resource_changes": [
        { "address": "data.aws_ami.image", "mode": "data", "change": { "actions": ["read"] } }, {}, 7,
    ]});
    let takeover = evaluate(&data.to_string()).expect("a plan");
    assert_eq!(takeover.offences.len(), 2, "what has no shape is not harmless: {takeover:?}");
}

#[test]
fn imports_are_counted_whether_they_change_or_not() {
    for actions in [json!(["no-op"]), json!(["update"])] {
        let change = json!({ "actions": actions, "importing": { "id": "vpc-1" }, "before": {}, "after": {} });
        assert_eq!(evaluate_change("module.vpc.aws_vpc.main", &change).imported, 1);
    }
}

#[test]
fn a_change_late_in_a_long_list_is_a_violation() {
    let group = |last| json!({ "ingress": [0, 1, 2, 3, 4, 5, 6, 7, last] });
    check_update("aws_security_group.nodes", &group(8), &group(9), "would change in ingress.8");
}
