//! Reads the commands and the IAM policy of a scheduled repair from the manual's examples.
//!
//! The test programs `aws` and `machine` share it, so that both run what users copy.

const WORKFLOW: &str = "examples/repair-workflow.yml";
const SERVICE: &str = "examples/kvstore-repair.service";

fn lines_after(file: &str, prefix: &str) -> Vec<&'static str> {
    testkit::manual(file).lines().filter_map(|line| line.trim().strip_prefix(prefix)).collect()
}

/// Returns the arguments of the frequent command and of the monthly one.
pub(crate) fn commands() -> [&'static str; 2] {
    let [repair, refresh] = lines_after(WORKFLOW, "run: kvctl ")[..] else { panic!("two commands in {WORKFLOW}") };
    assert_eq!(lines_after(SERVICE, "ExecStart=kvctl ").concat().replace("/etc/kvstore/", ""), repair);
    [repair, refresh]
}

/// Returns the values of `aws policy --part`, separated by spaces.
pub(crate) fn policy_parts() -> &'static str {
    let [parts, again] = [WORKFLOW, SERVICE].map(|file| lines_after(file, "# Policy parts of the role: ")[0]);
    assert_eq!(parts, again);
    parts
}
