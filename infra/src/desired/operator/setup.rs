//! The statements for creating and deleting a cluster: its roles, its buckets, its topic and the VPC itself.
//!
//! The far-reaching changes that IAM cannot limit to one cluster are here, so that daily operation lacks them.
//! docs/aws/permissions.md lists them.

use super::scope::PolicyScope;
use super::statement::Statement;

pub(super) const BUCKET_SETUP: &str = "CreateBucket PutBucketPolicy PutBucketPublicAccessBlock PutBucketTagging \
    PutBucketVersioning PutEncryptionConfiguration PutLifecycleConfiguration TagResource";
/// The actions that can add to what a role may do, or to who may assume it.
const ROLE_GRANTS: &str = "AttachRolePolicy CreateRole PutRolePermissionsBoundary PutRolePolicy UpdateAssumeRolePolicy";
const PROFILE_CHANGES: &str = "AddRoleToInstanceProfile CreateInstanceProfile DeleteInstanceProfile \
    RemoveRoleFromInstanceProfile TagInstanceProfile UntagInstanceProfile";

pub(super) fn statements(scope: &PolicyScope<'_>) -> Vec<Statement> {
    let [_alarms, topic] = scope.alerts();
    let topic = Statement::new("ChangeAlertTopic", [topic])
        .allow("sns", "CreateTopic DeleteTopic SetTopicAttributes TagResource Unsubscribe UntagResource")
        .condensed_to("sns:*");
    [identities(scope), buckets(scope), vpc(scope), vec![topic]].concat()
}

/// Returns the statements for the roles and the instance profile that kvctl creates. With a permissions boundary, only
/// roles that have it can be given permissions.
fn identities(scope: &PolicyScope<'_>) -> Vec<Statement> {
    let owns_profile = scope.network.existing().instance_profile.is_none();
    let profile_changes = if owns_profile { PROFILE_CHANGES } else { "" };

    let roles = scope.own_roles();
    let write_roles = match &scope.network.draft().permissions_boundary {
        Some(boundary) => Statement::new("WriteRolesWithinBoundary", roles).when(
            "StringEquals",
            "iam:PermissionsBoundary",
            boundary.as_str(),
        ),
        None => Statement::new("WriteRolesWithAnyPermission", roles).allow("iam", "DeleteRolePermissionsBoundary"),
    };
    vec![
        write_roles.allow("iam", ROLE_GRANTS).condensed_to("iam:*RolePolicy"),
        Statement::new("MaintainRoles", scope.own_identities())
            .allow("iam", "DeleteRole DeleteRolePolicy DetachRolePolicy TagRole UntagRole")
            .allow("iam", profile_changes)
            .condensed_to("iam:*InstanceProfile"),
    ]
}

fn buckets(scope: &PolicyScope<'_>) -> Vec<Statement> {
    let objects = ["artifacts", "state"].map(|purpose| format!("{}/*", scope.bucket(purpose)));
    vec![
        Statement::new("CreateAndDeleteBuckets", scope.own_buckets())
            .allow("s3", BUCKET_SETUP)
            .allow("s3", "DeleteBucket DeleteBucketPolicy UntagResource")
            .condensed_to("s3:*"),
        Statement::new("EmptyBuckets", objects.into_iter().chain([scope.terraform_object("*")]))
            .allow("s3", "DeleteObjectVersion")
            .condensed_to("s3:*"),
        Statement::new("ConfigureTerraformBucketOfProject", [scope.terraform_bucket()])
            .allow("s3", BUCKET_SETUP)
            .condensed_to("s3:Put*"),
    ]
}

/// Returns the statements for creating and deleting the VPC. A cluster in an existing VPC needs none.
fn vpc(scope: &PolicyScope<'_>) -> Vec<Statement> {
    if scope.network.vpc_id().is_some() {
        return Vec::new();
    }
    vec![
        // AWS creates a VPC's default security group without tags. The right to tag it cannot be limited to the VPC,
        // whose id is unknown when the policy is written.
        scope.tag_unnamed("TagUnnamedGroups", "security-group"),
        scope.on_new("CreateVpc").allow("ec2", "CreateVpc"),
        scope.on_tagged("DeleteVpc", "ec2", "DeleteVpc"),
        // EC2 associates an endpoint's private hosted zone on the caller's behalf. Only an offline cluster has such
        // endpoints; for others the statement has no resource and is omitted.
        Statement::new("ResolveEndpoints", scope.network.is_offline().then_some("*"))
            .allow("route53", "AssociateVPCWithHostedZone"),
    ]
}
