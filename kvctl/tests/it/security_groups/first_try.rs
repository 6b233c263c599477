//! What a new user meets: a file in the place of the cluster's name, near misses, and the screens of a terminal.

use serde_json::{Value, json};

use super::{ALL_GROUPS, CHANGES, repository, write};
use crate::terminal::{ROWS, TerminalRun};

const CLUSTER_PLAN: &str = include_str!("../../../../infra/src/comparison/fixtures/plan.json");

/// Returns the arguments of the first `kvctl verify` in a text.
fn suggested(text: &str) -> String {
    let (_, rest) = text.split_once(": kvctl verify ").unwrap_or_else(|| panic!("no command in {text}"));
    format!("verify {}", rest.lines().next().expect("a line"))
}

#[test]
fn file_is_read_as_the_long_form_reads_it() {
    let home = repository();
    let ssh = json!({"IpProtocol": "tcp", "FromPort": 22, "ToPort": 22, "IpRanges": [{"CidrIp": "0.0.0.0/0"}]});
    let group = json!({"GroupId": "sg-1", "GroupName": "a", "IpPermissions": [ssh], "IpPermissionsEgress": []});
    write(&home, "groups", json!({"SecurityGroups": [group]}).to_string());
    write(&home, "state.json", include_str!("../../../../infra/src/verify/terraform/fixtures/state.json"));
    write(&home, "cluster.json", CLUSTER_PLAN);
    write(&home, "cluster.yaml", "provider: aws\nclient_port: 443\n");
    std::fs::copy(home.path().join("net/plan.json"), home.path().join("net/tfplan.json")).expect("copied");
    home.run("verify --from terraform-plan cluster.json --save-snapshot saved.json");

    for (short, long) in [
        ("net/plan.json", format!("{ALL_GROUPS} terraform-plan net/plan.json")),
        ("net", format!("{ALL_GROUPS} terraform-plan net")),
        ("net/plan.json --strict", format!("{ALL_GROUPS} terraform-plan net/plan.json --strict")),
        ("--changes net/plan.json", format!("{CHANGES} net/plan.json")),
        ("--all-groups state.json", format!("{ALL_GROUPS} terraform-state state.json")),
        ("groups", format!("{ALL_GROUPS} describe-security-groups groups")),
        ("saved.json", "verify sg-rules --from snapshot saved.json".to_owned()),
        (
            "cluster.yaml --from snapshot saved.json",
            "verify sg-rules -f cluster.yaml --from snapshot saved.json".to_owned(),
        ),
    ] {
        let run = home.run(&format!("verify sg-rules {short}"));
        let expected = home.run(&long);
        assert!([0, 10].contains(&run.exit), "{short}: {run}");
        assert_eq!((run.exit, run.stdout), (expected.exit, expected.stdout), "{short}");
    }
}

#[test]
fn near_miss_prints_a_command_that_works() {
    let home = repository();
    for (line, exit) in [
        ("verify net/plan.json", 2),
        ("verify sg-rules -f net/plan.json", 2),
        ("verify sg-rules --from net/plan.json", 2),
        ("verify sg-rules --from plan net/plan.json", 2),
        ("verify sg-rules --from terraform-plan net/plan.json", 10),
        ("verify reachability net/plan.json", 10),
    ] {
        let run = home.run(line);
        assert!(run.exit == exit && !run.stdout.contains("cluster up"), "{line}: {run}");
        let pasted = home.run(&suggested(&format!("{}{}", run.stdout, run.stderr)));
        assert!(pasted.stdout.contains("KV-OPEN-001"), "{line}: {run}{pasted}");
    }

    for (rest, error) in [
        ("lost.json", "there is no lost.json"),
        ("net/main.tf", "net/main.tf cannot be used"),
        ("-", "--from terraform-plan"),
        ("net/plan.json --from live", "given too"),
        ("prod --strict", "do not apply"),
    ] {
        let run = home.run(&format!("verify sg-rules {rest}"));
        assert!(run.exit == 2 && run.stderr.contains(error), "{rest}: {run}");
    }
}

#[test]
fn refused_file_is_told_its_cause_in_every_form() {
    let home = repository();
    let modules = json!([{"path": ["root"], "resources": {"aws_vpc.main": {"type": "aws_vpc"}}}]);
    let old_state = json!({"version": 3, "terraform_version": "0.11.14", "modules": modules});
    let backend = json!({"version": 3, "terraform_version": "1.11.0", "backend": {"type": "s3"}});
    let command = "[command]/actions/_temp/1/terraform-bin show -json tfplan\n";
    let debug = "\n::debug::Terraform exited with code 0.\n::set-output name=exitcode::0\n";

    for (text, cause, advice) in [
        (old_state.to_string(), "before Terraform 0.12", "terraform refresh"),
        (json!({"encrypted_data": "AA==", "encryption_version": "v0"}).to_string(), "encrypted", "tofu show -json"),
        (backend.to_string(), "settings of a backend", "terraform state pull"),
        (format!("{command}{CLUSTER_PLAN}{debug}"), "setup-terraform", "terraform_wrapper: false"),
        (format!("{command}{CLUSTER_PLAN}"), "setup-terraform", "terraform_wrapper: false"),
        (format!("{CLUSTER_PLAN}{debug}"), "setup-terraform", "terraform_wrapper: false"),
        ("{\"planned_values\": {".to_owned(), "line 1 column 20", "terraform show -json"),
    ] {
        write(&home, "input.json", text);
        for form in
            ["", "--all-groups --from terraform-state", "--changes --from terraform-plan", "--from terraform-plan"]
        {
            let run = home.run(&format!("verify sg-rules {form} input.json"));
            assert!(run.exit == 2 && run.stderr.contains(cause) && run.stderr.contains(advice), "{form}: {run}");
        }
    }
}

#[test]
fn only_harmless_unknowns_name_fail_on() {
    let home = repository();
    for (port, is_harmless) in [(443, true), (22, false)] {
        let lists = json!([{"PrefixListId": "pl-1"}]);
        let rule = json!({"IpProtocol": "tcp", "FromPort": port, "ToPort": port, "PrefixListIds": lists});
        let group = json!({"GroupId": "sg-1", "GroupName": "a", "IpPermissions": [rule], "IpPermissionsEgress": []});
        write(&home, "groups.json", json!({"SecurityGroups": [group]}).to_string());

        let run = home.run("verify sg-rules groups.json");
        let advised = home.run("verify sg-rules groups.json --fail-on low");

        assert_eq!((run.exit, run.stderr.contains("add --fail-on low")), (11, is_harmless), "{run}");
        assert_eq!((advised.exit == 0, advised.stderr.contains("--fail-on")), (is_harmless, false), "{advised}");
    }
}

#[test]
fn cluster_in_a_plan_gets_its_command() {
    let home = repository();
    write(&home, "plan.json", CLUSTER_PLAN);

    let pasted = home.run(&suggested(&home.run("verify sg-rules plan.json").stderr));

    assert!(pasted.exit == 0 && pasted.stdout.contains("kvstore-dev, terraform-plan"), "{pasted}");
}

#[test]
fn terminal_shows_the_rules_that_passed_and_fits_a_failure_with_its_matrix() {
    let home = repository();
    write(&home, "plan.json", CLUSTER_PLAN);
    let line = "verify sg-rules --from terraform-plan plan.json";
    let screen = TerminalRun::start(&home.command(line), 80).exits(0);
    assert!(screen.contains("✔ kvstore-dev-sg-nodes allows tcp/7946 from kvstore-dev-sg-nodes\n"), "{screen}");
    assert_eq!(home.run(line).stdout.lines().count(), 1);

    let offices = (1..=6).map(|number| format!("198.51.{number}.0/24")).collect::<Vec<_>>().join(", ");
    for clients in ["198.51.100.0/24", &offices] {
        write(&home, "other.yaml", format!("provider: aws\nclient_port: 443\nclient_cidrs: [{clients}]\n"));
        let screen = TerminalRun::start(&home.command("verify reachability plan.json -f other.yaml"), 80).exits(10);
        let (_, shown) = screen.split_once("FROM \\ TO").expect("the matrix");
        assert!(shown.lines().count() < usize::from(ROWS), "{screen}");
        assert!(["✗tcp/443", "!tcp/8080", "FAIL", "KV-REACH-00"].iter().all(|text| shown.contains(text)), "{screen}");
    }
}

#[test]
fn configured_port_is_a_database_port_and_stays_accepted() {
    let home = repository();
    let write_state = |port: u16| {
        let resource = |kind: &str, values: Value| json!({"mode": "managed", "type": kind, "name": "db", "instances": [{"attributes": values}]});
        let rule = json!({"protocol": "tcp", "from_port": 5433, "to_port": 5433, "cidr_blocks": ["0.0.0.0/0"]});
        let resources = [
            resource("aws_security_group", json!({"id": "sg-1", "name": "db", "ingress": [rule]})),
            resource("aws_db_instance", json!({"id": "db-1", "port": port, "vpc_security_group_ids": ["sg-1"]})),
        ];
        write(&home, "terraform.tfstate", json!({"version": 4, "resources": resources}).to_string());
    };
    let verify = |flags: &str| home.run(&format!("verify sg-rules terraform.tfstate {flags}"));
    for (name, check, resource) in [("old", 3, "db"), ("exact", 3, "db/tcp/5433"), ("new", 2, "db")] {
        let waiver =
            format!("waivers: [{{check: KV-OPEN-00{check}, resource: {resource}, reason: x, until: 2999-01-01}}]");
        write(&home, &format!("{name}.yaml"), waiver);
    }

    write_state(5432);
    assert!(verify("--write-baseline old.json").stdout.contains("MEDIUM  KV-OPEN-003"));
    assert_eq!(verify("-f new.yaml").exit, 10);

    write_state(5433);
    assert!(verify("--write-baseline new.json").stdout.contains("HIGH  KV-OPEN-002"));
    for flags in ["--baseline old.json", "--baseline new.json", "-f old.yaml", "-f exact.yaml", "-f new.yaml"] {
        let run = verify(flags);
        assert!(run.exit == 0 && !run.stderr.contains("no longer match"), "{flags}: {run}");
    }
}
