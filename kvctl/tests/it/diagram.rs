//! `verify --diagram` and the matrix of `verify reachability`, from cluster.yaml alone and from Terraform plans.
//!
//! `infra` tests the layout and the place of each finding. Here an XML parser reads what the program wrote.

use serde_json::{Value, json};
use testkit::transcript;

use crate::command::TestHome;
use crate::documents::repository_root;

const PLAN: &str = include_str!("../../../infra/src/comparison/fixtures/plan.json");

/// Parses the picture, checks that it is self-contained, and returns its texts and tooltips.
fn texts(home: &TestHome) -> Vec<String> {
    let svg = std::fs::read_to_string(home.path().join("network.svg")).expect("the picture");
    let document = roxmltree::Document::parse(&svg).expect("well-formed XML");
    let mut texts = Vec::new();
    for element in document.descendants().filter(roxmltree::Node::is_element) {
        let name = element.tag_name().name();
        let text = element.text().unwrap_or_default();
        assert!(["svg", "title", "style", "rect", "path", "text"].contains(&name), "{name}");
        assert!(element.attributes().all(|one| !one.name().starts_with("on") && one.name() != "href"), "{element:?}");
        match name {
            "style" => assert!(text.contains("prefers-color-scheme: dark") && !text.contains("url("), "{text}"),
            "text" | "title" => texts.push(text.to_owned()),
            _ => {}
        }
    }
    texts
}

fn draw_specification(yaml: &str) -> Vec<String> {
    let home = TestHome::new();
    std::fs::write(home.path().join("cluster.yaml"), yaml).expect("written");
    let run = home.run("verify --from spec -f cluster.yaml --diagram network.svg");
    assert_eq!((run.exit, run.stdout.as_str()), (0, ""), "{run}");
    texts(&home)
}

fn count(texts: &[String], text: &str) -> usize {
    texts.iter().filter(|one| *one == text).count()
}

#[test]
fn readme_picture_is_the_output_of_its_command() {
    let readme = std::fs::read_to_string(repository_root().join("README.md")).expect("README");
    let command = readme.split('`').find(|code| code.contains("--diagram")).expect("the command");
    let (_, path) = command.rsplit_once(' ').expect("a path");
    assert!(readme.contains(&format!("]({path})")), "README does not show {path}");

    let home = TestHome::new();
    std::fs::create_dir_all(home.path().join("docs/aws")).expect("a directory");
    std::os::unix::fs::symlink(repository_root().join("docs/examples"), home.path().join("docs/examples"))
        .expect("a link");
    let run = home.run(command.trim_start_matches("kvctl "));

    assert_eq!(run.exit, 0, "{run}");
    let [drawn, shown] =
        [home.path(), &repository_root()].map(|root| std::fs::read(root.join(path)).expect("a picture"));
    assert!(drawn == shown, "README's picture is out of date; run: {command}");
}

#[test]
fn manual_shows_the_matrix_as_printed() {
    let page = std::fs::read_to_string(repository_root().join("docs/aws/verification.md")).expect("the page");
    let steps = transcript::parse(
        page.split("```").find(|block| block.contains("$ kvctl verify reachability")).expect("a block"),
    );
    let home = TestHome::new();
    let run = home.run(steps[0].command.trim_start_matches("kvctl "));

    std::fs::write(home.path().join("0.out"), &run.stdout).expect("written");
    std::fs::write(home.path().join("0.exit"), run.exit.to_string()).expect("written");
    transcript::assert_results(&steps, home.path());
}

#[test]
fn picture_follows_the_options_of_the_specification() {
    let zones =
        ('a'..='f').map(|letter| format!("{{name: us-east-1{letter}, nodes: 5}}")).collect::<Vec<_>>().join(", ");
    let large = draw_specification(&format!("provider: aws\nnat: single\nclient_port: 443\nzones: [{zones}]\n"));
    assert_eq!(
        ["Private subnet", "NAT gateway", "f5", "public, HTTPS 443"].map(|text| count(&large, text)),
        [6, 1, 1, 1]
    );

    let offline = draw_specification("provider: aws\nnat: none\nload_balancer: internal\n");
    assert_eq!(
        ["Endpoints", "NAT gateway", "Internet", "Clients in the VPC"].map(|text| count(&offline, text)),
        [3, 0, 0, 1]
    );
}

#[test]
fn picture_of_an_existing_vpc_invents_no_addresses() {
    let texts = draw_specification(testkit::manual("examples/existing-vpc.yaml"));

    let shown = ["vpc-0123456789abcdef0", "subnet-0aaaaaaaaaaaaaaaa", "172.20.8.0/22", "a1", "Public subnet"];
    assert_eq!(shown.map(|text| count(&texts, text)), [1, 1, 1, 1, 0], "{texts:?}");
    assert!(!texts.iter().any(|text| text.contains("240.0.") || text.contains("10.0.")), "{texts:?}");
}

/// Calls `change` for each resource of this type in a plan.
fn edit_resources(value: &mut Value, kind: &str, change: &dyn Fn(&mut Value)) {
    if value["type"] == kind && value.get("values").is_some() {
        return change(value);
    }
    match value {
        Value::Array(all) => all.iter_mut().for_each(|one| edit_resources(one, kind, change)),
        Value::Object(all) => all.values_mut().for_each(|one| edit_resources(one, kind, change)),
        _ => {}
    }
}

/// Writes the reference plan with the rule for the nodes' API changed.
fn home_with_plan(change: &dyn Fn(&mut Value)) -> TestHome {
    let mut plan: Value = serde_json::from_str(PLAN).expect("JSON");
    edit_resources(&mut plan, "aws_vpc_security_group_ingress_rule", &|rule| {
        if rule["values"]["description"] == "REST from the network" {
            change(rule);
        }
    });
    let home = TestHome::new();
    std::fs::write(home.path().join("plan.json"), plan.to_string()).expect("written");
    home
}

#[test]
fn plan_with_a_wrong_rule_fails_with_its_matrix_and_picture() {
    let home = home_with_plan(&|rule| rule["values"]["to_port"] = json!(8081));
    let verify = "verify reachability --from terraform-plan plan.json";

    let run = home.run(&format!("{verify} --diagram network.svg"));
    assert!(run.exit == 10 && run.stdout.starts_with("FAIL") && run.stdout.contains("!tcp/8080-8081"), "{run}");
    let texts = texts(&home);
    assert_eq!(["HIGH KV-REACH-002", "10.0.96.0/19"].map(|text| count(&texts, text)), [1, 1], "{texts:?}");
    assert!(count(&texts, "tcp/8080-8081") > 0, "{texts:?}");

    let document: Value = serde_json::from_str(&home.run(&format!("{verify} -o json")).stdout).expect("JSON");
    let open = json!({"from": "the VPC", "to": "nodes", "ports": "tcp/8080-8081", "state": "open"});
    assert!(document["reachability"].as_array().expect("a list").contains(&open), "{document}");
    assert!(home.run(&format!("{verify} -o markdown")).stdout.contains("**`!tcp/8080-8081`**"));
}

#[test]
fn sensitive_values_are_in_neither_matrix_nor_picture() {
    let home = home_with_plan(&|rule| {
        rule["values"]["cidr_ipv4"] = json!("198.51.77.0/24");
        rule["values"]["from_port"] = json!(5431);
        rule["values"]["to_port"] = json!(5431);
        rule["sensitive_values"] = json!({"cidr_ipv4": true, "from_port": true, "to_port": true});
    });

    let matrix = home.run("verify reachability --from terraform-plan plan.json").stdout;
    assert_eq!(home.run("verify --from terraform-plan plan.json --diagram network.svg").exit, 10);
    for shown in [matrix, texts(&home).join("\n")] {
        assert!(shown.contains("sensitive") && !shown.contains("198.51.77") && !shown.contains("5431"), "{shown}");
    }
}

#[test]
fn hostile_names_stay_text() {
    const NAME: &str = "</text><script>alert(1)</script>]]>&amp;\"'";
    let home = home_with_plan(&|rule| {
        rule["values"]["cidr_ipv4"] = Value::Null;
        rule["values"]["referenced_security_group_id"] = json!(format!("{NAME}\u{0}\u{202e}{}", "W".repeat(300)));
    });

    let run = home.run("verify --from terraform-plan plan.json --diagram network.svg");

    assert_eq!(run.exit, 10, "{run}");
    let texts = texts(&home);
    assert!(texts.iter().any(|text| text.starts_with(NAME)), "{texts:?}");
    assert!(!texts.concat().contains('\u{202e}'));
}

#[test]
fn options_that_cannot_work_are_refused() {
    let home = TestHome::new();
    for (line, exit, message) in [
        ("verify --from spec", 2, "add --diagram network.svg"),
        ("verify reachability --from spec --write-baseline b.json", 2, "--write-baseline cannot be used"),
        ("verify reachability --from spec -o sarif", 2, "use -o table, json or markdown"),
        ("verify reachability --from spec --all-groups", 2, "shows one cluster"),
        ("verify --from spec cluster.yaml", 2, "name the file with -f"),
        ("verify --from local --diagram network.svg", 2, "a local cluster has none"),
        ("verify sg-rules --all-groups --diagram network.svg", 2, "cannot be used with"),
        ("verify --from spec --diagram -", 2, "needs a file"),
        ("verify --from spec --diagram nowhere/network.svg", 1, "cannot write nowhere/network.svg"),
    ] {
        let run = home.run(line);
        assert!(run.exit == exit && run.stderr.contains(message), "{line}: {run}");
    }
}
