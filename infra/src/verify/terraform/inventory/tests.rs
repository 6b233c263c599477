//! Reads awkward plans and states, with and without their source, and checks the resulting findings.
//!
//! kvctl's process tests cover a plan that Terraform itself made.

mod accelerators;
mod exclusive;
mod joins;
mod load_balancers;
mod namesakes;
mod pull_requests;
mod resource_types;
mod stacks;
mod unclassified;

use std::path::Path;

use serde_json::{Value, json};

use super::{Inventory, SourceFiles, UndecidedBlocks, read_all_groups, read_unit};
use crate::verify::exposure::{list_changes, verify, verify_changes};
use crate::verify::finding::{Finding, FindingStatus};

/// The `main.tf` of each directory.
struct MemoryFiles<'a>(&'a [(&'a str, &'a str)]);

impl SourceFiles for MemoryFiles<'_> {
    fn read_module(&self, dir: &Path) -> Vec<(String, String)> {
        let found = self.0.iter().filter(|(name, _)| Path::new(name) == dir);
        found.map(|(name, text)| (format!("{name}main.tf"), (*text).to_owned())).collect()
    }

    fn read_manifest(&self) -> Option<String> {
        Some(json!({"Modules": [{"Key": "sg", "Dir": "downloaded"}]}).to_string())
    }
}

fn resource(address: &str, values: impl Into<Value>) -> Value {
    let (mode, rest) = address.strip_prefix("data.").map_or(("managed", address), |rest| ("data", rest));
    let (kind, name) = rest.split_once('.').expect("an address");
    let (name, index) = name.strip_suffix("[0]").map_or((name, None), |name| (name, Some(0)));
    json!({"address": address, "mode": mode, "type": kind, "name": name, "index": index, "values": values.into()})
}

/// The values of a rule or block for SSH from everywhere, with changes. `"?"` omits an attribute.
fn ssh(changes: impl Into<Value>) -> Value {
    let base = json!({"type": "ingress", "security_group_id": "sg-1", "protocol": "TCP", "from_port": 22, "to_port": 22,
        "cidr_blocks": ["0.0.0.0/0"], "ipv6_cidr_blocks": [], "prefix_list_ids": [], "security_groups": [], "source_security_group_id": null});
    let mut all = with(base, changes);
    all.as_object_mut().expect("an object").retain(|_, value| value != "?");
    all
}

fn rule(changes: Value) -> Value {
    resource("aws_security_group_rule.r", ssh(changes))
}

fn with(mut object: Value, more: impl Into<Value>) -> Value {
    object.as_object_mut().expect("an object").extend(more.into().as_object().cloned().unwrap_or_default());
    object
}

fn plan(resources: &[Value]) -> Value {
    json!({"format_version": "1.2", "planned_values": {"root_module": {"resources": resources}}})
}

fn change(resource: &Value, action: &str) -> Value {
    with(resource.clone(), json!({"change": {"actions": [action], "before": resource["values"]}}))
}

fn read(document: &Value, files: &[(&str, &str)]) -> Inventory {
    let groups = read_unit(&document.to_string(), "", &[&MemoryFiles(files)], UndecidedBlocks::MaybeLeftOut);
    groups.expect("readable").inventory
}

/// The fingerprints of confirmed findings, and the check and severity of unknown ones.
fn found(document: &Value, files: &[(&str, &str)]) -> String {
    let line = |one: &Finding| match one.status {
        FindingStatus::Fail => one.fingerprint.clone(),
        FindingStatus::Unknown => format!("{}?{:?}", one.id, one.severity),
    };
    verify(&read(document, files), &[]).findings.iter().map(line).collect::<Vec<_>>().join(" ").replace("KV-OPEN-", "")
}

#[test]
fn unknown_rule_has_the_severity_of_its_worst_case() {
    let list = resource("data.aws_prefix_list.s3", json!({"id": "pl-1", "cidr_blocks": ["192.0.2.0/24"]}));
    for (changes, expected) in [
        (json!({"cidr_blocks": "?"}), "007?High"),
        (json!({"cidr_blocks": "?", "from_port": 443, "to_port": 443}), "007?Info"),
        (json!({"cidr_blocks": "?", "protocol": "udp"}), "007?Medium"),
        (json!({"cidr_blocks": ["0.0.0.0/0", null]}), "001/sg-1/tcp/22"),
        (json!({"cidr_blocks": ["10.0.0.0/8"], "from_port": "?"}), ""),
        (json!({"type": "?"}), "007?High"),
        (json!({"cidr_blocks": [], "prefix_list_ids": ["pl-1"]}), "005/sg-1/tcp/22"),
        (json!({"cidr_blocks": [], "prefix_list_ids": ["pl-2"]}), "007?High"),
    ] {
        assert_eq!(found(&plan(&[rule(changes.clone()), list.clone()]), &[]), expected, "{changes}");
    }
}

#[test]
fn source_resolves_own_addresses_and_never_guesses() {
    let (own, open, unknown) = ("005/sg-1/tcp/22/own", "001/sg-1/tcp/22", "007?High");
    let resources = [
        rule(json!({"cidr_blocks": "?"})),
        resource("aws_eip.nat[0]", json!({})),
        resource("data.aws_vpc.v", json!({})),
    ];
    let variables = json!({"variables": {"hidden": {"value": "10.0.0.0/8"}, "typed": {"value": {}}}});
    for (expression, expected) in [
        (r#"["${aws_eip.nat[0].public_ip}/32"]"#, own),
        (r#"formatlist("%s/32", aws_eip.nat.*.public_ip)"#, own),
        (r#"compact(split(",", join(",", [for one in aws_eip.nat : "${one.public_ip}/32"])))"#, own),
        ("[data.aws_vpc.v.cidr_block, cidrsubnet(data.aws_vpc.v.cidr_block, 8, 1)]", ""),
        (r#"concat([data.aws_vpc.v.cidr_block], ["0.0.0.0/0"])"#, open),
        (r#"[try(aws_eip.nat[1].public_ip, "0.0.0.0/0")]"#, open),
        (r#"[try(var.typed.cidr, "10.0.0.0/8")]"#, open),
        (r#"flatten([for a in ["10.0.0.0/8", "0.0.0.0/0"] : [for b in [1, 2] : a]])"#, open),
        (r#"[1 + 2 * 3 == 7 && !false ? "0.0.0.0/0" : "10.0.0.0/8"]"#, open),
        (r#"["${aws_eip.nat[0].public_ip}/0"]"#, unknown),
        (r#"[aws_eip.nat[0].public_ip == "" ? "0.0.0.0/0" : "10.0.0.0/8"]"#, unknown),
        (r#"[try(file("x"), "10.0.0.0/8")]"#, unknown),
        ("values({ for k in [1] : k => k == 2 ? null :\n k == 1\n ? \"0.0.0.0/0\"\n : null })", open),
        ("[var.hidden]", unknown),
        ("local.endless", unknown),
    ] {
        let text = format!(
            "locals {{ endless = concat(local.endless, local.endless) }}\nvariable \"hidden\" {{ sensitive = true }}\n\
            variable \"typed\" {{ type = object({{ cidr = optional(string, \"0.0.0.0/0\") }}) }}\n\
            resource \"aws_eip\" \"nat\" {{ count = 1 }}\ndata \"aws_vpc\" \"v\" {{}}\n\
            resource \"aws_security_group_rule\" \"r\" {{ cidr_blocks = {expression} }}\n"
        );
        let plan = with(plan(&resources), variables.clone());
        assert_eq!(found(&plan, &[("", &text)]), expected, "{expression}");
        let of_other_source = with(plan, json!({"configuration": {"root_module": {}}}));
        assert_eq!(found(&of_other_source, &[("", &text)]), unknown, "{expression}");
    }
}

#[test]
fn registry_module_is_resolved_and_located_at_its_call() {
    let inside = [resource("aws_security_group.b[0]", json!({})), rule(json!({"security_group_id": "?"}))];
    let plan = json!({"format_version": "0.1", "planned_values": {"root_module": {"child_modules": [{"address": "module.sg", "resources": inside}]}},
        "configuration": {"root_module": {"module_calls": {"sg": {"module": {"resources": [inside[0], inside[1], resource("aws_security_group.a", json!({}))]}}}}}, "complete": true});
    let module = "locals { id = concat(aws_security_group.a.*.id, aws_security_group.b.*.id)[0] }\n\
        resource \"aws_security_group\" \"a\" { count = 0 }\nresource \"aws_security_group\" \"b\" { count = 1 }\n\
        resource \"aws_security_group_rule\" \"r\" { security_group_id = local.id }\n";
    let files = [("", "# Access\n\nmodule \"sg\" { source = \"acme/sg/aws\" }\n"), ("downloaded/", module)];
    assert_eq!(found(&plan, &files), "001/module.sg.aws_security_group.b[0]/tcp/22");
    assert_eq!(found(&plan, &[]), "001/the group of module.sg.aws_security_group_rule.r/tcp/22");
    for files in [&files[..], &files[..1]] {
        assert_eq!(
            verify(&read(&plan, files), &[]).findings.remove(0).location.expect("a location").to_string(),
            "main.tf:3"
        );
    }
}

#[test]
fn incomplete_and_foreign_input_never_passes() {
    let private = plan(&[rule(json!({"cidr_blocks": ["10.0.0.0/8"]}))]);
    let untargeted = json!({"root_module": {"resources": [resource("aws_security_group.other", json!({}))]}});
    for more in [json!({"errored": true}), json!({"complete": false}), json!({"configuration": untargeted})] {
        assert_eq!(found(&with(private.clone(), more), &[]), "008?High");
    }
    assert_eq!(found(&json!({"format_version": "1.0"}), &[]), "008?High");
    let refresh_only = with(plan(&[]), json!({"prior_state": {"values": plan(&[rule(json!({}))])["planned_values"]}}));
    assert_eq!(found(&refresh_only, &[]), "001/sg-1/tcp/22 008?High");
    assert_eq!(list_changes(&read(&refresh_only, &[])), []);
    for text in [
        r#"{"format_version": "1.0", "valid": true}"#,
        r#"{"format_version": "1.2", "resource_changes": []}"#,
        r#"{"version": 3}"#,
    ] {
        assert!(read_all_groups(text).is_err(), "{text}");
    }
}

#[test]
fn reports_groups_that_aws_creates() {
    let nodes = |image, access| resource("aws_eks_node_group.n", json!({"ami_type": image, "remote_access": [access]}));
    let setting =
        |name, value| json!({"namespace": "aws:autoscaling:launchconfiguration", "name": name, "value": value});
    let beanstalk = |more| {
        resource("aws_elastic_beanstalk_environment.e", json!({"setting": [setting("EC2KeyName", "ops"), more]}))
    };
    for (resource, expected) in [
        (
            nodes("AL2", json!({"ec2_ssh_key": "ops", "source_security_group_ids": null})),
            "001/aws_eks_node_group.n/tcp/22",
        ),
        (nodes("WINDOWS_CORE", json!({"source_security_group_ids": []})), "001/aws_eks_node_group.n/tcp/3389"),
        (nodes("AL2", json!({"ec2_ssh_key": "ops", "source_security_group_ids": ["sg-1"]})), ""),
        (nodes("AL2", json!({"ec2_ssh_key": null, "source_security_group_ids": null})), ""),
        (nodes("AL2", json!({"ec2_ssh_key": "ops"})), "007?High"),
        (beanstalk(json!({})), "001/aws_elastic_beanstalk_environment.e/tcp/22"),
        (beanstalk(setting("SSHSourceRestriction", "tcp, 22, 22, 10.0.0.0/8")), ""),
        (
            resource("aws_cloudformation_stack.s", json!({"template_body": "Type: AWS::EC2::SecurityGroup\n"})),
            "007?High",
        ),
    ] {
        assert_eq!(found(&plan(std::slice::from_ref(&resource)), &[]), expected, "{resource}");
    }
}

#[test]
fn copies_of_deleted_resources_are_dropped_unless_declared_inline() {
    let list = resource("aws_ec2_managed_prefix_list.l", json!({"id": "pl-1", "entry": [{"cidr": "0.0.0.0/0"}]}));
    let entry = resource("aws_ec2_managed_prefix_list_entry.e", json!({"prefix_list_id": "pl-1", "cidr": "0.0.0.0/0"}));
    let by_list = rule(json!({"cidr_blocks": [], "prefix_list_ids": ["pl-1"]}));
    let closing = with(plan(&[list, by_list.clone()]), json!({"resource_changes": [change(&entry, "delete")]}));
    assert_eq!(found(&closing, &[]), "");

    let adding = with(plan(&[entry, by_list.clone()]), json!({"resource_changes": [change(&by_list, "no-op")]}));
    assert_eq!(verify_changes(&read(&adding, &[]), &[]).findings[0].fingerprint, "KV-OPEN-001/sg-1/tcp/22");

    let group = resource("aws_security_group.g", json!({"id": "sg-1", "ingress": [ssh(json!({}))]}));
    let changes = json!({"resource_changes": [change(&group, "no-op"), change(&rule(json!({})), "delete")]});
    let moving = with(plan(&[group]), changes);
    let files = [("", "resource \"aws_security_group\" \"g\" {\n  ingress {}\n}\n")];
    assert_eq!(found(&moving, &[]), "");
    assert_eq!(found(&moving, &files), "001/aws_security_group.g/tcp/22");
    assert_eq!(list_changes(&read(&moving, &files)), []);
}

#[test]
fn packet_is_stopped_only_if_every_member_is_known() {
    let arrives = |id: Option<&str>, other: &str| {
        let group = resource("aws_security_group.g", json!({"id": id, "ingress": [ssh(json!({}))]}));
        let private = json!({"associate_public_ip_address": false, "security_groups": [], "vpc_security_group_ids": [id.unwrap_or("aws_security_group.g")]});
        let plan = plan(&[group, resource("aws_instance.i", private), resource(other, json!({}))]);
        verify(&read(&plan, &[]), &[]).findings.remove(0).witness.expect("a witness").arrives
    };
    assert_eq!(arrives(None, "aws_s3_bucket.b"), Some(false));
    assert_eq!(arrives(None, "aws_launch_template.t"), None);
    assert_eq!(arrives(Some("sg-1"), "aws_s3_bucket.b"), None);
}

#[test]
fn sensitive_values_appear_in_no_finding_or_change() {
    let values = json!({"cidr_blocks": ["192.0.2.77/32"], "from_port": 4711, "to_port": 4711, "prefix_list_ids": ["pl-9"], "self": true});
    for (attribute, secret) in
        [("cidr_blocks", "192.0.2."), ("from_port", "471"), ("prefix_list_ids", "pl-9"), ("security_group_id", "sg-1")]
    {
        let state = json!({"version": 4, "resources": [{"mode": "managed", "type": "aws_security_group_rule", "name": "r",
            "instances": [{"attributes": ssh(values.clone()), "sensitive_attributes": [[{"type": "get_attr", "value": attribute}]]}]}]});
        let before = change(&rule(json!({"from_port": 0, "to_port": 65535})), "update");
        let marked = with(rule(values.clone()), json!({"sensitive_values": {attribute: true}}));
        for document in [state, with(plan(&[marked]), json!({"resource_changes": [before]}))] {
            let all = read(&document, &[]);
            let text = json!([verify(&all, &[]), verify_changes(&all, &[]), list_changes(&all)]).to_string();
            assert!(text.contains("KV-OPEN-005/") && !text.contains(secret), "{attribute}: {text}");
        }
    }
}

#[test]
fn value_that_grows_without_bound_is_unknown() {
    // Each step reads the local before it as `X`.
    for (first, step) in [
        (r#""0.0.0.0/0""#, r#""${X}${X}""#),
        (r#""0.0.0.0/0""#, r#"join(X, split(".", X))"#),
        (r#""0.0.0.0/0""#, r#"format("%s%s", X, X)"#),
        (r#"["0.0.0.0/0"]"#, "concat(X, X)"),
        (r#"["0.0.0.0/0"]"#, "[X, X]"),
        (r#"["0.0.0.0/0", "::/0"]"#, "[for a in X : X]"),
        (r#"["%s0.0.0.0/0", "%s"]"#, r#"formatlist(join("", ["%s", element(X, 1), element(X, 1)]), X)"#),
    ] {
        let local = |number: usize| format!("l{number} = {}\n", step.replace('X', &format!("local.l{}", number - 1)));
        let source = format!(
            "locals {{\nl0 = {first}\n{}}}\nresource \"aws_security_group_rule\" \"r\" {{ cidr_blocks = flatten([local.l30]) }}",
            (1..=30).map(local).collect::<String>()
        );
        let document = plan(&[rule(json!({"cidr_blocks": "?"}))]);
        assert_eq!(found(&document, &[("", &source)]), "007?High", "{step}");
        assert_ne!(found(&document, &[("", &source.replace("[local.l30]", "[\"0.0.0.0/0\"]"))]), "007?High");
    }
}
