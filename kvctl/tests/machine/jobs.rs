//! The nodes' scheduled jobs under systemd, with the real kvctl and AWS CLI.
//!
//! One node gets the jobs while it runs, as from `cluster up`, and the others at their first boot.

use infra::network::{Network, NetworkSpec};
use infra::user_data::{quote, scripts};

use crate::cluster::InitialVolume;
use crate::disk::DiskContent;
use crate::lab::wait_until;
use crate::machine::CloudInitMachine;

const BUCKET: &str = "s3://kvstore-dev-backups-123456789012-us-east-1";
const BACK_UP: &str = "systemctl start kvstore-backup || { journalctl -o cat -u kvstore-backup; false; }";
const PUBLISH: &str = "systemctl start kvstore-metrics || { journalctl -o cat -u kvstore-metrics; false; }";

fn run_with_aws(machine: &CloudInitMachine, line: &str) -> String {
    machine.run(&format!("set -a; . /etc/kvstore/aws.env; AWS_DEFAULT_REGION=us-east-1 HOME=/root; {line}"))
}

fn run_script(machine: &CloudInitMachine, text: &str) {
    let script = "/usr/local/bin/test-command";
    machine.run(&format!("printf %s {} >{script} && chmod +x {script} && sh -c {script}", quote(text)));
}

fn count_backups(machine: &CloudInitMachine) -> usize {
    run_with_aws(machine, &format!("aws s3 ls --recursive {BUCKET}")).matches(" daily/kvstore-dev-").count()
}

/// Returns the smallest and the largest published value. `metric` is a name, followed by any dimensions.
fn published_range(machine: &CloudInitMachine, metric: &str) -> Option<(i64, i64)> {
    let line = format!(
        "aws cloudwatch get-metric-statistics --namespace kvstore/kvstore-dev --metric-name {metric} --period 7200 \
         --start-time $((EPOCHSECONDS - 3600)) --end-time $((EPOCHSECONDS + 3600)) --statistics Minimum Maximum \
         --query 'Datapoints[0].[Minimum, Maximum]' --output text"
    );
    let output = run_with_aws(machine, &line);
    let mut numbers = output.split_whitespace().filter_map(|number| number.trim_end_matches(".0").parse().ok());
    numbers.next().zip(numbers.next())
}

#[test]
#[ignore = "deep: machines"]
fn nodes_take_one_backup_and_publish_their_metrics() {
    let Some((_guard, mut cluster)) = crate::lock_and_prepare_cluster() else { return };
    let first = cluster.boot("a1", InitialVolume::New(DiskContent::Random));
    first.await_cloud_init("done");
    let process = first.run("systemctl show --property MainPID kvnode");
    cluster.switch_jobs_on();
    let [second, third] = ["b1", "c1"].map(|name| cluster.boot(name, InitialVolume::New(DiskContent::Random)));
    run_script(&first, &cluster.jobs_command());
    let machines = [&first, &second, &third];
    for machine in machines {
        machine.await_cloud_init("done");
        // From here on, the test decides when the backup job runs.
        machine.run("systemctl is-active kvstore-backup.timer && systemctl stop kvstore-backup.{timer,service}");
    }
    cluster.await_ready(["a1", "b1", "c1"]);
    first.run(BACK_UP);
    assert_eq!(count_backups(&first), 0, "an empty cluster");
    cluster.put("a1", "k", "saved");
    check_backups(machines);
    assert_eq!(first.run("systemctl show --property MainPID kvnode"), process);
    first.check_that_nothing_secret_was_shown(&[first.run("cat /run/kvstore/jobs-token")]);
    check_metrics(&second);

    let with_jobs =
        NetworkSpec { backups: Some("daily".into()), alerts: Some("ops@example.com".into()), ..NetworkSpec::default() };
    let stop = scripts::stop_jobs_command(
        &Network::parse(with_jobs).expect("a network"),
        "123456789012",
        &Default::default(),
        true,
    );
    run_script(&first, &stop);
    assert_eq!(first.run("systemctl list-timers --no-legend 'kvstore-[bm]*'"), "");
}

fn check_backups(machines: [&CloudInitMachine; 3]) {
    let [first, second, _] = machines;
    run_with_aws(first, &format!("echo running | aws s3 cp - {BUCKET}/running/z9"));
    first.run(BACK_UP);
    assert_eq!(count_backups(first), 0, "another node has claimed the backup");
    run_with_aws(first, &format!(": | aws s3 cp - {BUCKET}/running/z9"));
    // Competing nodes may all withdraw, so one tries again alone.
    std::thread::scope(|scope| {
        for machine in machines {
            scope.spawn(move || machine.run(BACK_UP));
        }
    });
    first.run(BACK_UP);
    second.run(BACK_UP);
    assert_eq!(count_backups(first), 1);
    for prefix in ["daily", "latest"] {
        let verified =
            run_with_aws(first, &format!("/usr/local/lib/kvstore/kvctl restore {BUCKET}/{prefix}/ --dry-run"));
        assert!(verified.contains("would store 1 key"), "{verified}");
    }
    first.run("/usr/local/lib/kvstore/jobs backup-now");
    assert_eq!(count_backups(first), 2);
    let metrics = first.run(
        "curl -fsS --cacert /etc/kvstore/credentials/ca.pem -H \"Authorization: Bearer $(</run/kvstore/jobs-token)\" \
         https://10.0.0.11:8080/metrics",
    );
    for name in ["last_backup_timestamp_seconds", "disk_free_bytes", "disk_size_bytes"] {
        assert!(metrics.contains(&format!("\nkvnode_{name} ")), "{name}");
    }
}

fn check_metrics(machine: &CloudInitMachine) {
    let largest = |metric: &str| published_range(machine, metric).map(|(_, largest)| largest);
    // Only the timers have run so far.
    for metric in ["Ready --dimensions Name=Node,Value=a1", "Healthy", "Available"] {
        wait_until(|| largest(metric).filter(|value| *value == 1).ok_or_else(|| metric.to_owned()));
    }
    assert!(matches!(largest("DiskFreePercent --dimensions Name=Node,Value=a1"), Some(15..=99)));
    assert!(matches!(largest("RootDiskFreePercent --dimensions Name=Node,Value=a1"), Some(0..=100)));
    assert!(matches!(largest("CertificateDaysLeft"), Some(360..=3660)));
    assert_eq!(largest("BackupAgeHours"), Some(0));

    machine.run(&format!("{PUBLISH}; systemctl kill --signal KILL kvnode"));
    wait_until(|| {
        machine.run(PUBLISH);
        largest("Crashes --dimensions Name=Node,Value=b1")
            .filter(|value| *value == 1)
            .ok_or_else(|| "a crash".to_owned())
    });

    // A node whose daemon is down still reports. Another name gives it a series without the zeros of its start.
    machine.run(
        "systemctl stop kvnode kvstore-metrics.{timer,service}; sed -i 's/\"b1\"$/\"z9\"/' /etc/kvstore/kvnode.toml",
    );
    machine.run(&format!("touch -d '30 hours ago' /etc/kvstore/backed-up; {PUBLISH}"));
    assert_eq!(published_range(machine, "Ready --dimensions Name=Node,Value=z9"), Some((0, 0)));
    assert_eq!(largest("BackupAgeHours"), Some(30));
}
