//! Tests `cluster validate` and `cluster schema`, which check a cluster.yaml without a cluster.
//!
//! The schema is checked by Python's jsonschema, from the environment that `.ci/emulator.sh` creates.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use infra::spec;
use serde_json::{Value, json};
use testkit::run::KvctlRun;

use crate::command::TestHome;
use crate::documents::{find_files, repository_root};

const VALIDATOR: &str = "
import json, sys, jsonschema
schema, documents = json.load(sys.stdin)
jsonschema.Draft7Validator.check_schema(schema)
validator = jsonschema.Draft7Validator(schema)
print(json.dumps([[f'{it.json_path}: {it.message}' for it in validator.iter_errors(one)] for one in documents]))
";

/// Between them, these have a mapping of every kind.
const NESTED_FILES: [&str; 3] = [
    "{provider: local, zones: [a, b, {name: c}], ports: {}, api_certificate: {cert_file: /a, key_file: /b},
      version: 0.10.0, node_settings: {}, tokens: [{name: shop, allow: [read],
      hash: 5d41a6f0c2b7e9d38f1a4c6b0e2d7f95a3c8b1e4d6f0a2c5b7e9d1f3a4c6b8e0}]}",
    "{provider: hosts, replicas: 1, accept_zone_outage: true, zones: [{name: a, hosts: [{address: 192.0.2.1}]}],
      ssh: {}, firewall_more_rules: [{what: web, protocol: tcp, port: 443, from: [0.0.0.0/0]}]}",
    "{provider: aws, zones: [us-east-1a, us-east-1b, {name: us-east-1c}],
      rules: [{group: nodes, ports: 9200, peer: monitoring, description: exporter}],
      routes: [{destination: 172.16.0.0/12, target: tgw-0123456789abcdef0}],
      denied: [{from: internet, to: nodes, ports: 22, except: [{from: 8.8.8.0/24}], reason: audit}],
      waivers: [{check: KV-TAG-001, resource: '*', reason: renamed, until: 2030-01-31}]}",
];

fn validate(home: &TestHome, text: &str, options: &str) -> KvctlRun {
    fs::write(home.path().join("cluster.yaml"), text).expect("written");
    home.run(&format!("cluster validate -f cluster.yaml {options}"))
}

fn parse_json(text: &str) -> Value {
    serde_json::from_str(text).expect(text)
}

fn print_schema(home: &TestHome) -> Value {
    parse_json(&home.run("cluster schema").exits(0).stdout)
}

/// Returns the validator's errors for each document, or `None` if the validator is not installed.
fn find_schema_errors(home: &TestHome, documents: &[Value]) -> Option<Vec<Vec<String>>> {
    let python = Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("emulator/venv/bin/python");
    if !python.exists() {
        testkit::skip("tests of the schema, which need Python's jsonschema; get it with: sh .ci/emulator.sh");
        return None;
    }

    let input = home.path().join("input.json");
    fs::write(&input, json!([print_schema(home), documents]).to_string()).expect("written");
    let output = Command::new(python).args(["-B", "-c", VALIDATOR]).stdin(File::open(input).expect("written")).output();
    Some(serde_json::from_str(&KvctlRun::from(output.expect("Python runs")).exits(0).stdout).expect("lists"))
}

#[test]
fn validate_reports_every_error_with_its_line() {
    let hash = |digit: &str| digit.repeat(64);
    let text = format!(
        "version: v0.10.0
zones: [a, b]
node_settings:
  cache_size: 1GiB
  log-filter: kvnode=loud
tokens:
- name: my shop
  hash: kv_read_secret
  allow: [everything]
  rate: 0
- {{name: root-of-this-machine, hash: {}, allow: [read]}}
- {{name: good, hash: {}, allow: [read]}}
",
        hash("a"),
        hash("b")
    );
    let home = TestHome::new();

    let run = validate(&home, &text, "-o json");

    let report = parse_json(&run.exits(2).stdout);
    let problems = report["problems"].as_array().expect("a list");
    let lines: Vec<&Value> = problems.iter().map(|problem| &problem["line"]).collect();
    // Two zones are too few for the default `replicas`, which has no line.
    assert_eq!(json!([report["valid"], lines]), json!([false, [null, 1, 4, 5, 7, 8, 9, 10, 11]]), "{run}");
    assert!(!run.to_string().contains("kv_read_secret"), "{run}");

    let for_people = validate(&home, &text, "");
    assert_eq!((for_people.exits(2).stdout.as_str(), for_people.stderr.lines().count()), ("", 1 + lines.len()));
}

#[test]
fn validate_warns_like_up_and_succeeds() {
    let text = format!(
        "{{nodes_per_zone: 2, zones: [{{name: a, nodes: 1}}], replicas: 1, accept_zone_outage: true, version: 0.10.0,
          node_settings: {{log-filter: verbose}}, tokens: [{{name: old, hash: {}, allow: [read], expires: 2001-01-31}}]}}",
        "a".repeat(64)
    );
    let home = TestHome::new();

    let run = validate(&home, &text, "-o json");

    let report = parse_json(&run.exits(0).stdout);
    assert_eq!(json!([report["valid"], report["cluster"], report["version"]]), json!([true, "local", "0.10.0"]));
    let warnings = report["warnings"].as_array().expect("a list");
    let plan = home.run("cluster plan -f cluster.yaml");
    assert_eq!(warnings.len(), 3, "{run}");
    for warning in warnings.iter().filter_map(Value::as_str) {
        assert!(run.stderr.contains(warning) && plan.stderr.contains(warning), "{warning}\n{plan}");
    }
}

#[test]
fn validate_and_schema_need_no_home_or_context_and_create_nothing() {
    let home = TestHome::new();
    let input = tempfile::NamedTempFile::new().expect("a file");
    for (line, text, exit) in [
        ("cluster validate -f -", "provider: aws\nprofile: missing\n", 0),
        ("cluster validate -f -", "provider: aws\nprofiles: missing\n", 2),
        ("cluster validate -f -", "", 2),
        ("cluster validate -f missing.yaml", "", 2),
        ("cluster schema", "", 0),
    ] {
        fs::write(&input, text).expect("written");
        for environment in [&[][..], &[("HOME", home.path()), ("KVCTL_CONTEXT", Path::new("missing"))]] {
            let mut command = home.command(line);
            command.env_clear().envs(environment.iter().copied()).stdin(input.reopen().expect("written"));
            KvctlRun::from(command.output().expect("kvctl runs")).exits(exit);
        }
    }
    assert_eq!(fs::read_dir(home.path()).expect("a directory").count(), 0);
}

/// Returns the YAML blocks of the manual that have a key of cluster.yaml. A block without `provider` is an excerpt, and
/// gets the first provider that has all its keys.
fn list_documented_files(schema: &Value) -> Vec<String> {
    let branches = schema["allOf"].as_array().expect("a list");
    let mut files = Vec::new();
    for page in find_files(&repository_root(), "md") {
        let page = fs::read_to_string(page).expect("text");
        for block in page.split("```yaml\n").skip(1).filter_map(|rest| rest.split("```").next()) {
            let Some(Value::Object(keys)) = spec::read_yaml(block) else { continue };
            let count_known =
                |branch: &&Value| keys.keys().filter(|key| branch["then"]["properties"].get(key).is_some()).count();
            let best = branches.iter().rev().max_by_key(count_known).filter(|branch| count_known(branch) > 0);
            match best {
                Some(_) if keys.contains_key("provider") => files.push(block.to_owned()),
                Some(branch) => {
                    files.push(format!("provider: {}\n{block}", branch["if"]["properties"]["provider"]["const"]));
                }
                None => {}
            }
        }
    }
    files
}

#[test]
fn validate_and_a_real_validator_accept_every_example() {
    let home = TestHome::new();
    let mut texts = list_documented_files(&print_schema(&home));
    assert!(texts.len() >= 9, "only {} blocks were found", texts.len());

    let files = find_files(&repository_root(), "yaml").into_iter().map(|path| fs::read_to_string(path).expect("text"));
    texts.extend(files.filter(|text| text.lines().any(|line| line.starts_with("provider: "))));
    assert!(texts.len() >= 16, "only {} examples were found", texts.len());

    texts.extend(NESTED_FILES.map(str::to_owned));
    for options in ["local", "hosts", "aws --region eu-west-1"] {
        texts.push(home.run(&format!("cluster init --to - --provider {options}")).exits(0).stdout.clone());
    }
    let rendered: Vec<String> = texts.iter().map(|text| spec::render(&spec::parse(text).expect(text))).collect();
    texts.extend(rendered);
    texts.push("# The default cluster.\n".to_owned());

    for text in &texts {
        assert_eq!(validate(&home, text, "").exits(0).stdout, "cluster.yaml is valid\n");
    }
    let documents: Vec<Value> = texts.iter().map(|text| spec::read_yaml(text).expect(text)).collect();
    let Some(errors) = find_schema_errors(&home, &documents) else { return };
    for (text, errors) in texts.iter().zip(errors) {
        assert!(errors.is_empty(), "{errors:?} in:\n{text}");
    }
}

/// Returns the JSON pointer and the schema of each mapping in `value`.
fn list_mappings<'a>(value: &Value, schema: &'a Value, pointer: &str) -> Vec<(String, &'a Value)> {
    let mut found = Vec::from_iter(value.is_object().then(|| (pointer.to_owned(), schema)));
    for (key, inner) in value.as_object().into_iter().flatten() {
        found.extend(list_mappings(inner, &schema["properties"][key], &format!("{pointer}/{key}")));
    }
    for (index, item) in value.as_array().into_iter().flatten().enumerate() {
        found.extend(list_mappings(item, &schema["items"], &format!("{pointer}/{index}")));
    }
    found
}

/// Returns copies of [`NESTED_FILES`] in each of which one mapping has got one of the entries that `list_entries`
/// returns for its schema.
fn vary_mappings(schema: &Value, list_entries: impl Fn(&Value) -> Vec<(String, Value)>) -> Vec<Value> {
    let mut documents = Vec::new();
    for (text, branch) in NESTED_FILES.iter().zip(schema["allOf"].as_array().expect("a list")) {
        let original = spec::read_yaml(text).expect(text);
        for (pointer, mapping_schema) in list_mappings(&original, &branch["then"], "") {
            for (key, value) in list_entries(mapping_schema) {
                let mut document = original.clone();
                document.pointer_mut(&pointer).expect("listed")[key] = value;
                documents.push(document);
            }
        }
    }
    documents
}

#[test]
fn validate_and_a_real_validator_reject_an_unknown_key_in_any_mapping() {
    let home = TestHome::new();
    let mut documents = vary_mappings(&print_schema(&home), |_| vec![("unknown".to_owned(), json!(1))]);
    documents.extend([json!({"region": "us-east-1"}), json!({"provider": "aws", "cluster": "a"})]);

    for document in &documents {
        validate(&home, &document.to_string(), "").exits(2);
    }
    let Some(errors) = find_schema_errors(&home, &documents) else { return };
    for (document, errors) in documents.iter().zip(errors) {
        assert!(errors.concat().contains("Additional properties are not allowed"), "{document}: {errors:?}");
    }
}

#[test]
fn schema_rejects_no_value_that_validate_accepts() {
    let home = TestHome::new();
    let samples = [json!(null), json!(7), json!("word"), json!([]), json!({})];
    let mut documents = vary_mappings(&print_schema(&home), |mapping| {
        let keys = mapping["properties"].as_object().expect("a mapping has keys").keys();
        keys.flat_map(|key| samples.clone().map(|sample| (key.clone(), sample))).collect()
    });
    // This spares most of the runs of kvctl.
    documents.retain(|document| spec::parse(&document.to_string()).is_ok());
    assert!(documents.len() > 100, "only {} files are left", documents.len());

    let Some(errors) = find_schema_errors(&home, &documents) else { return };

    let rejected = documents.iter().zip(errors).filter(|(_, errors)| !errors.is_empty());
    let wrong = rejected.filter(|(document, _)| validate(&home, &document.to_string(), "").exit == 0);
    assert_eq!(wrong.flat_map(|(_, errors)| errors).collect::<Vec<_>>(), [""; 0]);
}
