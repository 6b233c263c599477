//! Tests how kvctl calls ssh, with a stub script in its place.

use infra::hosts::HostsSpec;

use super::*;

/// Example hosts, and a client whose `ssh` is a stub script.
struct FakeSsh {
    dir: tempfile::TempDir,
    hosts: Hosts,
    ssh: Ssh,
}

fn fake_ssh(script: &str, change: impl FnOnce(&mut HostsSpec)) -> FakeSsh {
    let dir = tempfile::tempdir().expect("a folder");
    let program = dir.path().join(NAME);
    testkit::executable::write(&program, format!("#!/bin/sh\n{script}\n"));
    let mut spec = HostsSpec::example(&infra::topology::LocalSpec::default().zones);
    change(&mut spec);
    let hosts = Hosts::parse(spec).expect("possible");
    let state = ClusterDir::new(&dir.path().join("state"), hosts.cluster());
    ClusterDir::ensure_dir(&dir.path().join("state")).expect("made");
    let ssh = Ssh::find(&[dir.path().to_owned()], &hosts, &state).expect("found");
    FakeSsh { dir, hosts, ssh }
}

impl FakeSsh {
    async fn run(&self, remote_command: RemoteCommand<'_>) -> String {
        let output = self.ssh.run(&self.hosts.hosts()[0], &remote_command).await;
        let output = output.unwrap_or_else(|error| error.to_string());
        output.replace(&self.dir.path().display().to_string(), "DIR")
    }
}

const OBSERVE: RemoteCommand<'static> = RemoteCommand {
    what: "be inspected",
    script: "echo \"it's $1\"",
    arguments: &["two words"],
    input: None,
    limit: Duration::from_secs(60),
};

#[tokio::test]
async fn ssh_runs_in_batch_mode_with_timeouts() {
    let fake = fake_ssh("printf '%s\\n' \"$@\"", |spec| {
        spec.ssh.key_file = Some("/keys/id".to_owned());
        spec.ssh.user = "admin".to_owned();
    });
    insta::assert_snapshot!(fake.run(OBSERVE).await.replace("\n-o\n", " -o "), @r#"
    -T -o ConnectTimeout=10 -o ServerAliveInterval=5 -o ServerAliveCountMax=3 -o BatchMode=yes -o StrictHostKeyChecking=accept-new -o UserKnownHostsFile=DIR/state/hosts/ssh/known_hosts -o ControlMaster=auto -o ControlPersist=60s -o ControlPath=DIR/state/hosts/ssh/c215b930 -o IdentitiesOnly=yes
    -i
    /keys/id
    -p
    22
    -l
    admin
    192.0.2.11
    sudo -n sh -c 'echo "it'\''s $1"' kvctl 'two words'
    "#);
}

#[tokio::test]
async fn script_and_input_reach_remote_shell_unchanged() {
    // The last argument is what the login shell of the host gets.
    let fake = fake_ssh("for last; do :; done; exec sh -c \"$last\"", |_| {});
    assert_eq!(fake.run(OBSERVE).await, "it's two words\n");
    let secret = fake.dir.path().join("secret");
    std::fs::write(&secret, "s3cret").expect("written");
    let read = RemoteCommand { script: "cat", input: Some(&secret), ..OBSERVE };
    assert_eq!(fake.run(read).await, "s3cret");
    let failing = RemoteCommand { script: "echo no such thing >&2; exit 3", ..OBSERVE };
    assert_eq!(fake.run(failing).await, "a1 could not be inspected: no such thing");
}

#[tokio::test]
async fn reports_unreachable_host_and_timeout() {
    let gone = fake_ssh("echo 'ssh: connect to host 192.0.2.11 port 22: No route to host' >&2; exit 255", |_| {});
    insta::assert_snapshot!(gone.run(OBSERVE).await, @"a1 (root@192.0.2.11:22) cannot be reached by ssh: ssh: connect to host 192.0.2.11 port 22: No route to host");
    let silent = fake_ssh("exec sleep 600", |_| {});
    let short = RemoteCommand { limit: Duration::from_millis(50), ..OBSERVE };
    assert_eq!(silent.run(short).await, "a1 took longer than 0 s to be inspected");
}

#[tokio::test]
async fn open_stderr_does_not_block_completion() {
    let fake = fake_ssh("sleep 5 >/dev/null & echo done", |_| {});
    assert_eq!(fake.run(OBSERVE).await, "done\n");
}

#[test]
fn long_socket_path_disables_connection_sharing() {
    let far = PathBuf::from(format!("/{}", "far/".repeat(30)));
    let options = connection_options(&far, Some("a1".to_owned()), HostKeyPolicy::Known, false);
    insta::assert_snapshot!(options.join(" "), @"-o ConnectTimeout=10 -o ServerAliveInterval=5 -o ServerAliveCountMax=3 -o BatchMode=yes -o StrictHostKeyChecking=yes -o ControlMaster=auto -o ControlPersist=60s");
}

#[test]
fn ansible_gets_every_option_of_kvctl() {
    let fake = fake_ssh("", |spec| spec.ssh.key_file = Some("/keys/id".to_owned()));
    let host = &fake.hosts.hosts()[0];
    let login = fake.ssh.login(host);
    let words: Vec<_> = login.as_std().get_args().map(|word| word.to_string_lossy().into_owned()).collect();
    let own: Vec<_> = words.windows(2).filter(|pair| pair[0] == "-o").flatten().cloned().collect();

    let dir = ClusterDir::new(&fake.dir.path().join("state"), fake.hosts.cluster());
    assert_eq!(common_options(&dir, &fake.hosts, &host.node.name), own);
}

#[test]
fn another_destination_gets_another_shared_connection() {
    let host = fake_ssh("", |_| {}).hosts.hosts()[0].clone();
    let changed = [
        Host { ssh_host: "other".to_owned(), ..host.clone() },
        Host { ssh_user: "other".to_owned(), ..host.clone() },
        Host { ssh_port: 2222, ..host.clone() },
    ];
    assert!(changed.iter().all(|other| socket_name(other, None) != socket_name(&host, None)));
}

#[test]
fn a_jump_host_gets_the_key_and_the_known_hosts() {
    let mut setup = infra::hosts::HostsOptions::default();
    setup.jump = Some("me@gate:2222".to_owned());
    let mut spec = HostsSpec::example(&infra::topology::LocalSpec::default().zones);
    spec.ssh.key_file = Some("/my keys/100%".to_owned());
    let hosts = Hosts::parse_with(spec, setup).expect("possible");
    let options =
        common_options(&ClusterDir::new(Path::new("/s"), hosts.cluster()), &hosts, &hosts.hosts()[0].node.name);
    insta::assert_snapshot!(options.last().expect("an option"), @"ProxyCommand=ssh -o ConnectTimeout=10 -o ServerAliveInterval=5 -o ServerAliveCountMax=3 -o BatchMode=yes -o StrictHostKeyChecking=accept-new -o UserKnownHostsFile=/s/hosts/ssh/known_hosts -i '/my keys/100%%' -p 2222 -l me -W '[%h]:%p' gate");
}
