//! The backup age that `jobs.sh` publishes must survive the replacement of an instance.
//!
//! The script runs in a temporary directory, with functions in place of AWS, systemd and the node. `tests/machine` runs
//! it with the real ones.

use std::process::Command;

use infra::user_data::scripts;

const FAKES: &str = r#"
CLUSTER=kv REGION=r BUCKET=b BACKUP_BUCKET=backups BACKUP_HOURLY=${HOURLY:-} METRICS=yes
KVCTL_SHA256=$(sha256sum <"$ROOT/usr/local/lib/kvstore/kvctl" | cut -d ' ' -f 1)
systemctl() { case "$*" in *NRestarts*) echo 0 ;; esac; }
aws() {
    case "$*" in
        *list-objects*latest/*) cat "$ROOT/latest" ;;
        *list-objects*daily/*) cat "$ROOT/daily" 2>/dev/null || echo None ;;
        *list-objects*) echo None ;;
        *put-metric-data*) echo "$*" ;;
        *) return 1 ;;
    esac
}
curl() {
    cat >/dev/null
    echo 'kvnode_store_records 0' >"$WORK/body"
    case "$*" in */readyz) cat "$ROOT/ready" ;; *) echo 200 ;; esac
}
"#;
const NEW_INSTANCE: &str = "rm -rf etc run usr; mkdir -p etc/kvstore/credentials etc/systemd/system usr/local/lib/kvstore; \
    touch etc/kvstore/kvnode.toml usr/local/lib/kvstore/kvctl; echo token >etc/kvstore/credentials/tokens; bash jobs";

#[test]
fn new_instance_continues_the_backup_age() {
    let root = tempfile::tempdir().expect("a directory");
    let paths = ["/etc/kvstore", "/etc/systemd", "/run/kvstore", "/usr/local/lib/kvstore", "/var/lib/kvnode"];
    let script = paths.iter().fold(scripts::JOBS.text.to_owned(), |text, it| text.replace(it, &format!("$ROOT{it}")));
    std::fs::write(root.path().join("jobs"), format!("{FAKES}{script}")).expect("written");
    let age_after = |commands: &str| {
        let mut shell = Command::new("bash");
        shell.args(["-ec", &format!("{commands}; bash jobs metrics")]);
        let output = shell.env("ROOT", root.path()).current_dir(root.path()).output().expect("bash runs");
        assert!(output.status.success(), "{commands}: {output:?}");
        let published = String::from_utf8_lossy(&output.stdout).into_owned();
        published.split_once("BackupAgeHours,Value=").map(|(_, hours)| hours.trim().to_owned()).unwrap_or_default()
    };
    // Only a job that finds the backup due looks at the store, which is empty and so resets the age.
    let job = |minutes: u32, is_hourly: &str| {
        let newest = format!(r#"echo "$(date -Iseconds -d '{minutes} minutes ago') 9 daily/one" >daily"#);
        format!("{newest}; touch -d '5 hours ago' etc/kvstore/backed-up; HOURLY={is_hourly} bash jobs backup")
    };
    let backup = r#"echo "$(date -Iseconds -d '30 hours ago') 9 latest/one" >latest"#;
    for (commands, hours) in [
        (format!("mkdir -p var/lib/kvnode; echo 503 >ready; echo None >latest; {NEW_INSTANCE}"), "0"),
        // No backup has succeeded since an instance of release 0.4.0 switched them on.
        ("touch -d '40 hours ago' etc/kvstore/backed-up; rm var/lib/kvnode/*; bash jobs".into(), "40"),
        (NEW_INSTANCE.into(), "40"),
        (format!("{backup}; rm var/lib/kvnode/*; {NEW_INSTANCE}"), "30"),
        // The new volume is empty until its rebuild.
        ("bash jobs backup".into(), "30"),
        ("echo 200 >ready; bash jobs backup".into(), "0"),
        (job(49, "yes"), "5"),
        (job(51, "yes"), "0"),
        (job(51, ""), "5"),
        ("rm etc/kvstore/backed-up".into(), ""),
    ] {
        assert_eq!(age_after(&commands), hours, "{commands}");
    }
}
