//! The decision to format a data volume: the script's own functions, run with the real `blkid` and `mkfs` on files.
//!
//! Only the `aws` command is replaced, by a function that keeps the volume's tag in a file. Attachment and mounting are
//! tested on machines, in kvctl's tests.

use std::path::PathBuf;
use std::process::Command;

use super::{BODY, LOADER};

/// Reports the volume as `describe-volumes` does. `CRASH` names a program before which the script is killed.
const SHELL_STUBS: &str = r#"
aws() {
    [ "$2" != "$CRASH" ] || kill -KILL $$
    case $2 in
        describe-volumes) printf 'vol-1\t%s\t%s\n' "$SNAPSHOT" "$(cat tag)" ;;
        delete-tags) echo None >tag ;;
    esac
}
mkfs.ext4() { [ "$CRASH" != mkfs ] || kill -KILL $$; command mkfs.ext4 "$@"; }
cat() { case $1 in /var/lib/cloud/*) echo i-1 ;; *) command cat "$@" ;; esac; }
VOLUME=/dev/sdf DEVICE=disk
describe_volume
format_volume
"#;

const MAKE_FILE_SYSTEM: &str = "mkfs.ext4 -qF -E nodiscard -L kvstore-data disk";

fn has_programs() -> bool {
    ["bash", "mkfs.ext4", "e2fsck", "blkid"].into_iter().all(testkit::requires)
}

struct TestVolume(PathBuf);

impl TestVolume {
    /// A volume of random bytes, as EBS delivers an encrypted one, changed by a shell command.
    fn new(name: &str, tag: &str, prepare: &str) -> Self {
        let volume = Self(std::env::temp_dir().join(format!("infra-volume-{}-{name}", std::process::id())));
        std::fs::create_dir_all(&volume.0).expect("a directory");
        volume.shell(&format!("head -c 16M /dev/urandom >disk; echo {tag} >tag; {prepare}"));
        volume
    }

    fn shell(&self, line: &str) -> String {
        let line = format!("PATH=$PATH:/usr/sbin:/sbin; set -e; {line}");
        let output = Command::new("bash").args(["-c", &line]).current_dir(&self.0).output().expect("bash runs");
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }

    /// Runs the script's volume step and returns its output, as `Err` if it failed.
    fn boot(&self, snapshot: &str, crash: &str) -> Result<String, String> {
        let (functions, _) = LOADER.rsplit_once("\nmain ").expect("the call of main");
        let mut bash = Command::new("bash");
        bash.args(["-c", &format!("{functions}\n{BODY}{SHELL_STUBS}")]).current_dir(&self.0);
        let output = bash
            .envs([("REGION", "r"), ("SHA256", ""), ("SNAPSHOT", snapshot), ("CRASH", crash)])
            .output()
            .expect("bash");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    fn digest(&self) -> String {
        self.shell("cksum disk")
    }

    #[track_caller]
    fn assert_ready(&self) {
        assert_eq!(self.shell("e2fsck -fn disk >&2; blkid -p -o value -s TYPE -s PTTYPE disk; cat tag"), "ext4\nNone");
    }
}

impl Drop for TestVolume {
    fn drop(&mut self) {
        drop(std::fs::remove_dir_all(&self.0));
    }
}

fn write_bytes_command(offset: u32, bytes: &str) -> String {
    format!("printf '{bytes}' | dd of=disk bs=1 seek={offset} conv=notrunc status=none")
}

fn zero_range_command(offset_kib: u32, kib: u32) -> String {
    format!("dd if=/dev/zero of=disk bs=1k seek={offset_kib} count={kib} conv=notrunc status=none")
}

#[test]
fn a_new_volume_is_formatted_whatever_its_bytes_look_like() {
    if !has_programs() {
        return;
    }
    let entry = r"\0\0\0\0\203\0\0\0\0\10\0\0\0\10\0\0";
    let table =
        [zero_range_command(0, 1), write_bytes_command(446, entry), write_bytes_command(510, r"\125\252")].join("; ");
    for (name, prepare) in [
        ("random", String::new()),
        ("zeros", zero_range_command(0, 16 * 1024)),
        ("partitions", format!("{table}; [ $(blkid -p -o value -s PTTYPE disk) = dos ]")),
        ("swap", "mkswap -f disk".to_owned()),
        ("ext4-signature", write_bytes_command(1080, r"\123\357")),
    ] {
        let volume = TestVolume::new(name, "pending", &prepare);
        assert!(volume.boot("none", "").expect(name).contains("made a file system on vol-1"), "{name}");
        assert_eq!(volume.shell("tune2fs -l disk | sed -n 's/^Reserved block count: *//p'"), "0");
        volume.assert_ready();
    }
}

#[test]
fn a_volume_that_may_hold_data_is_never_formatted() {
    if !has_programs() {
        return;
    }
    let (used, copied) = ("may hold data; it was not formatted", "was copied from snap-1");
    for (name, tag, snapshot, corruption, reason) in [
        ("no-superblock", "None", "none", zero_range_command(1, 1), used),
        ("zeroed-start", "None", "none", zero_range_command(0, 4096), used),
        ("bad-checksum", "None", "none", write_bytes_command(1024, "bad"), used),
        ("other-tag-value", "done", "none", zero_range_command(1, 1), used),
        ("restored-with-tag", "pending", "snap-1", zero_range_command(1, 1), copied),
    ] {
        let volume = TestVolume::new(name, tag, &format!("{MAKE_FILE_SYSTEM}; {corruption}"));
        let before = volume.digest();
        let output = volume.boot(snapshot, "").expect_err(name);
        assert!(output.contains("kvstore: FAILED") && output.contains(reason), "{name}: {output}");
        assert_eq!(volume.digest(), before, "{name}");
    }
}

#[test]
fn an_intact_file_system_is_kept() {
    if !has_programs() {
        return;
    }
    // Volumes of earlier releases have no tag; EC2 may still report a tag that was deleted.
    for (name, tag, snapshot) in [("old", "None", "none"), ("stale", "pending", "none"), ("copy", "pending", "snap-1")]
    {
        let volume = TestVolume::new(name, tag, MAKE_FILE_SYSTEM);
        let before = volume.digest();
        volume.boot(snapshot, "").expect(name);
        assert_eq!(volume.digest(), before, "{name}");
        volume.assert_ready();
    }
}

#[test]
fn a_crash_while_formatting_is_recovered_by_the_next_run() {
    if !has_programs() {
        return;
    }
    for crash in ["mkfs", "delete-tags"] {
        let volume = TestVolume::new(crash, "pending", "");
        volume.boot("none", crash).expect_err("it is killed");
        assert_eq!(volume.shell("cat tag"), "pending", "{crash}");
        volume.boot("none", "").expect(crash);
        volume.assert_ready();
    }
}
