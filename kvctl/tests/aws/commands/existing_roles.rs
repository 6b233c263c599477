//! Existing IAM roles and Graviton instances.
//!
//! The roles are made from what `kvctl aws policy --role` prints, and the operator's printed policy is enforced.

use testkit::run::KvctlRun;

use crate::harness::AwsTestBed;

/// The lines of cluster.yaml that name the roles.
pub(crate) const EXISTING_ROLES_YAML: &str = "instance_profile: team-nodes\nflow_log_role: team-logs\n";

/// Creates both roles and the profile, as an administrator would from what kvctl prints for cluster.yaml.
pub(crate) fn create(bed: &AwsTestBed) {
    let client = bed.client();
    for (name, role) in [("team-nodes", "nodes"), ("team-logs", "flow-logs")] {
        let printed =
            |flag: &str| bed.kvctl(&format!("aws policy -f cluster.yaml --role {role} {flag}")).exits(0).stdout.clone();
        client.iam("CreateRole", &[("RoleName", name), ("AssumeRolePolicyDocument", &printed("--trust"))]).xml();
        client
            .iam("PutRolePolicy", &[("RoleName", name), ("PolicyName", "kvstore"), ("PolicyDocument", &printed(""))])
            .xml();
    }
    client.iam("CreateInstanceProfile", &[("InstanceProfileName", "team-nodes")]).xml();
    client.iam("AddRoleToInstanceProfile", &[("InstanceProfileName", "team-nodes"), ("RoleName", "team-nodes")]).xml();
}

/// Creates and deletes a Graviton cluster with `engine`, without permission to create roles.
pub(crate) fn check_lifecycle_with_existing_roles(bed: &AwsTestBed, engine: &str, kvctl: impl Fn(&str) -> KvctlRun) {
    let file = format!("provider: aws\naccount: '123456789012'\ninstance_type: m7g.large\n{EXISTING_ROLES_YAML}");
    std::fs::write(bed.file("cluster.yaml"), file).expect("written");
    std::fs::write(bed.file("bin/kvnode-aarch64"), "#!/bin/sh\n# aarch64\n").expect("written");
    let policy = bed.enforce_policy_parts(crate::harness::ALL_POLICY_PARTS, "-f cluster.yaml");
    assert!(!policy.to_string().contains("iam:CreateRole"), "{policy}");
    let up = format!("cluster up -f cluster.yaml --yes --engine {engine}");
    let refused = kvctl(&up);
    assert!(refused.exits(13).stderr.contains("instance profile team-nodes does not exist"), "{refused}");

    create(bed);
    let client = bed.client();
    let identities = || {
        ["ListRoles", "ListInstanceProfiles"].map(|action| {
            let body = client.iam(action, &[]).body;
            body.split("<ResponseMetadata>").next().map(str::to_owned)
        })
    };
    let before = identities();

    kvctl(&up).exits(0);
    assert_eq!(client.ec2("DescribeInstances", &[]).body.matches("instance-profile/team-nodes").count(), 3);
    let digest = kvctl::tools::digest::sha256(&bed.file("bin/kvnode-aarch64")).expect("readable");
    assert!(bed.inventory().lines.iter().any(|line| line.contains(&digest)), "the aarch64 binary is the artifact");
    kvctl("verify all").exits(0);
    kvctl("cluster down --yes --delete-data").exits(0);
    assert_eq!(identities(), before);
    bed.assert_nothing_denied();
}

#[test]
#[ignore = "deep: aws"]
fn existing_roles_are_used_and_left_as_they_were() {
    let Some(bed) = AwsTestBed::start() else { return };
    check_lifecycle_with_existing_roles(&bed, "sdk", |line| bed.kvctl(line));
}
