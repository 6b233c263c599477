//! Failures before a cluster exists have the right exit code and message, and destroy nothing.

use std::net::TcpListener;

use crate::command::TestHome;

#[test]
fn commands_without_a_cluster_say_how_to_make_one() {
    let home = TestHome::new();
    for line in ["kv get x", "node list", "ring show", "context show", "bench"] {
        let run = home.run(line);
        assert_eq!((run.exit, run.stdout.as_str()), (2, ""), "{line}");
        assert!(run.stderr.contains("create a cluster: kvctl cluster up"), "{line}: {run}");
    }
    insta::assert_snapshot!(home.run("cluster status"), @r"
    error: there is no cluster local in HOME/state
           create it: kvctl cluster up local
    exit 2
    ");
}

#[test]
fn a_bad_specification_is_reported_at_once_with_its_lines() {
    let home = TestHome::new();
    std::fs::write(home.path().join("cluster.yaml"), "cluster: dev\nreplica: 3\nports:\n  api: 80\n").expect("written");
    insta::assert_snapshot!(home.run("cluster plan -f cluster.yaml"), @r"
    error: cluster.yaml has 2 problems
           line 2     replica    unknown key; did you mean replicas?
           line 4     ports.api  port 80 is below 1024 and needs root privileges; choose one between 1024 and 65535
    exit 2
    ");
}

#[test]
fn unreadable_user_files_are_refused_with_their_cause() {
    let home = TestHome::new();
    std::fs::write(home.path().join("token"), "0123456789abcdef0123456789abcdef").expect("written");
    std::fs::create_dir(home.path().join("directory")).expect("made");
    let contents: [(&str, &[u8]); 4] = [
        ("latin1", b"a\nzo\xeb\n"),
        ("classic-mac", b"a\rb\r"),
        ("unmarked-utf16", b"a\0b\0"),
        ("joined", b"a\n\xef\xbb\xbfb\n"),
    ];
    for (file, content) in contents {
        std::fs::write(home.path().join(file), content).expect("written");
    }

    for (file, cause) in [
        ("latin1", "line 2 is not UTF-8"),
        ("classic-mac", "line 1: there is a carriage return"),
        ("unmarked-utf16", "UTF-16 without a byte order mark"),
        ("joined", "line 2: it starts with a byte order mark"),
        ("directory", "Is a directory"),
    ] {
        let spec = format!("api_certificate: {{cert_file: {0}/{file}, key_file: {0}/token}}\n", home.path().display());
        std::fs::write(home.path().join("cluster.yaml"), spec).expect("written");
        for line in [
            format!("cluster plan -f {file}"),
            "cluster up -f cluster.yaml --dry-run".to_owned(),
            format!("verify --provider aws --from snapshot unread.json --baseline {file}"),
            format!("compare engines --from {file}"),
        ] {
            let run = home.run(&line);
            assert!(run.exit == 2 && run.stderr.contains(&format!("{file}: ")), "{line}: {run}");
            assert!(run.stderr.contains(cause) && !run.stderr.contains("--state-dir"), "{line}: {run}");
        }
    }
}

#[test]
fn local_plan_warns_of_too_few_partitions() {
    let home = TestHome::new();
    for (partitions, warnings) in [(16, 1), (32, 0)] {
        let text = format!("nodes_per_zone: 3\npartitions: {partitions}\n");
        std::fs::write(home.path().join("cluster.yaml"), text).expect("written");
        for line in ["cluster plan -f cluster.yaml -o json", "cluster up -f cluster.yaml --dry-run"] {
            let run = home.run(line);
            assert_eq!((run.exit, run.stderr.matches("too few for 9 nodes").count()), (10, warnings), "{run}");
        }
    }
}

#[test]
fn plan_accepts_file_written_by_init() {
    let home = TestHome::new();
    assert_eq!(home.run("cluster init dev --zones x,y,z --nodes-per-zone 2").exit, 0);
    let plan = home.run("cluster plan -f cluster.yaml");
    assert_eq!(plan.exit, 10);
    assert!(plan.stdout.starts_with("CHANGES  dev: 6 to start"), "{plan}");
    let again = home.run("cluster init dev");
    assert_eq!(again.exit, 1, "an existing file is kept: {again}");
}

#[test]
fn a_missing_daemon_changes_nothing() {
    let home = TestHome::new();
    insta::assert_snapshot!(home.run("cluster up --kvnode ./kvnode"), @r"
    error: the kvnode binary was not found at HOME/kvnode
           nothing was changed; name it: kvctl cluster up --kvnode PATH
    exit 1
    ");
    assert!(!home.cluster_dir().join("cluster.json").exists());
}

#[test]
fn daemon_startup_failure_is_reported_with_its_stderr() {
    let home = TestHome::new();
    let binary = home.path().join("kvnode");
    testkit::executable::write(&binary, "#!/bin/sh\necho cannot read the stars >&2\nexit 3\n");
    let run = home.run("cluster up --kvnode ./kvnode --api-port 21080 --peer-port 21946 --gossip-port 21947");
    assert_eq!(run.exit, 14, "{run}");
    assert!(run.stderr.contains("exited right after its start (exit status: 3)"), "{run}");
    assert!(run.stderr.contains("cannot read the stars"), "{run}");
    let status = home.run("cluster status");
    assert_eq!(status.exit, 10, "{status}");
    assert_eq!(home.run("-q cluster down --delete-data --yes").exit, 0);
    assert!(!home.cluster_dir().exists());
}

#[test]
fn port_conflict_reports_owning_process() {
    let home = TestHome::new();
    let binary = home.path().join("kvnode");
    std::fs::write(&binary, "").expect("written");
    let listener = TcpListener::bind("127.0.2.1:0").expect("bound");
    let port = listener.local_addr().expect("bound").port();
    let run =
        home.run(&format!("cluster up --kvnode ./kvnode --api-port {port} --peer-port 22946 --gossip-port 22947"));
    assert_eq!(run.exit, 1, "{run}");
    let holder = format!("127.0.2.1:{port} is in use by pid {} (", std::process::id());
    assert!(run.stderr.contains("cannot start b1") && run.stderr.contains(&holder), "{run}");
    assert!(run.stderr.contains(&format!("kvctl cluster up --api-port {}", port.wrapping_add(1000))), "{run}");
    assert!(!home.cluster_dir().join("cluster.json").exists());
}

#[test]
fn foreign_directory_is_left_unchanged() {
    let home = TestHome::new();
    std::fs::create_dir_all(home.cluster_dir()).expect("made");
    for dir in [home.path().join("state"), home.cluster_dir()] {
        let closed = std::os::unix::fs::PermissionsExt::from_mode(0o700);
        std::fs::set_permissions(dir, closed).expect("changed");
    }
    std::fs::write(home.cluster_dir().join("thesis.tex"), "years").expect("written");
    insta::assert_snapshot!(home.run("cluster up"), @r"
    error: HOME/state/local: it contains thesis.tex but no cluster.json
           nothing was changed; move it away, or use another directory with --state-dir DIR
    exit 13
    ");
    let kept = std::fs::read_to_string(home.cluster_dir().join("thesis.tex"));
    assert_eq!(kept.ok().as_deref(), Some("years"));
    assert_eq!(std::fs::read_dir(home.cluster_dir()).expect("readable").count(), 1, "nothing was added");
}
