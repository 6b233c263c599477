//! The statements for daily operation: instances, volumes, certificates, secrets, objects and remote commands.
//!
//! Their holder is root on the nodes and can read and destroy the cluster's data, but cannot change a role.

use super::scope::PolicyScope;
use super::setup::BUCKET_SETUP;
use super::statement::Statement;
use crate::resource::CLUSTER_TAG;

const INSTANCE_CHANGES: &str = "AssociateIamInstanceProfile AttachVolume CreateSnapshot CreateTags DeleteTags \
    DeleteVolume DetachVolume DisassociateIamInstanceProfile ModifyInstanceAttribute ModifyInstanceMetadataOptions \
    ModifyVolume RebootInstances ReplaceIamInstanceProfileAssociation RunInstances StartInstances StopInstances \
    TerminateInstances";
const CERTIFICATE_CHANGES: &str = "AddTagsToCertificate DeleteCertificate ImportCertificate RemoveTagsFromCertificate";

pub(super) fn statements(scope: &PolicyScope<'_>) -> Vec<Statement> {
    [instances(scope), alerts(scope), storage(scope), remote_commands(scope)].concat()
}

fn instances(scope: &PolicyScope<'_>) -> Vec<Statement> {
    vec![
        scope
            .on_new("CreateWithClusterTag")
            .allow("acm", "ImportCertificate")
            .allow("ec2", "CreateSnapshot CreateVolume RunInstances"),
        // The condition requires `ec2:CreateAction`, which is present only while a resource is being created.
        Statement::new("TagOnlyAtCreation", ["*"]).allow("ec2", "CreateTags").when("Null", "ec2:CreateAction", "false"),
        scope.on_tagged("ChangeInstancesAndVolumes", "ec2", INSTANCE_CHANGES),
        scope.on_tagged("ChangeCertificates", "acm", CERTIFICATE_CHANGES),
        launch_with_untagged_resources(scope),
        // Despite the `*`, this matches only images and their snapshots, because nothing else has `ec2:Owner`.
        Statement::new("LaunchAmazonImages", ["*"]).allow("ec2", "RunInstances").when(
            "StringEquals",
            "ec2:Owner",
            "amazon",
        ),
        pass_roles(scope),
        Statement::new("CreateServiceLinkedRoles", ["*"]).allow("iam", "CreateServiceLinkedRole").when(
            "StringEquals",
            "iam:AWSServiceName",
            vec!["elasticloadbalancing.amazonaws.com", "events.amazonaws.com"],
        ),
        Statement::new("RegisterNodes", [scope.target_groups()])
            .allow("elasticloadbalancing", "DeregisterTargets RegisterTargets")
            .condensed_to("elasticloadbalancing:*"),
        // EC2 uses the key on the caller's behalf.
        Statement::new("EncryptVolumes", &scope.network.draft().kms_key)
            .allow("kms", "CreateGrant Decrypt DescribeKey GenerateDataKeyWithoutPlaintext ReEncryptFrom ReEncryptTo")
            .when("StringLike", "kms:ViaService", "ec2.*")
            .condensed_to("kms:*"),
    ]
}

/// Lets a launch use resources that lack the cluster's tag: Terraform cannot tag an instance's interface, for example.
/// The launch still needs the cluster's subnet and security groups.
fn launch_with_untagged_resources(scope: &PolicyScope<'_>) -> Statement {
    let draft = scope.network.draft();
    let zones = &scope.network.existing().zones;
    let subnets = zones.values().filter_map(|zone| zone.private_subnet.as_ref());
    let mut untagged = vec!["network-interface/*".to_owned(), "volume/*".to_owned()];
    untagged.extend(subnets.map(|id| format!("subnet/{id}")));

    // `LaunchAmazonImages` covers Amazon Linux. Any other SSM parameter may resolve to any image id.
    let is_amazon_linux = draft.image.starts_with("/aws/service/ami-amazon-linux");
    if !is_amazon_linux {
        let is_parameter = draft.image.starts_with('/');
        let image_id = if is_parameter { "*" } else { &draft.image };
        untagged.push(format!("image/{image_id}"));
    }
    Statement::new("Launch", untagged.iter().map(|resource| scope.ec2_arn(resource))).allow("ec2", "RunInstances")
}

fn alerts(scope: &PolicyScope<'_>) -> Vec<Statement> {
    let [alarms, topic] = scope.alerts();
    // An alarm can act on any instance in the account, so `re*` allows only reboot and recover, not stop or terminate.
    let actions = ["sns:*", "automate:*:ec2:re*"].map(|action| format!("arn:{}:{action}", scope.network.partition()));
    vec![
        // Replacing an instance rewrites its alarms, because they contain its id.
        Statement::new("WriteAlarms", [&alarms]).allow("cloudwatch", "PutMetricAlarm").when(
            "ForAllValues:StringLike",
            "cloudwatch:AlarmActions",
            actions.to_vec(),
        ),
        Statement::new("ChangeAlarms", [alarms])
            .allow("cloudwatch", "DeleteAlarms TagResource UntagResource")
            .condensed_to("cloudwatch:*Resource"),
        // SNS drops a subscription that is not confirmed in time, and any later `kvctl cluster up` subscribes again.
        Statement::new("RestoreSubscription", [topic]).allow("sns", "Subscribe").condensed_to("sns:*"),
    ]
}

/// Allows handing the cluster's roles to EC2 and to the flow log service.
fn pass_roles(scope: &PolicyScope<'_>) -> Statement {
    let existing = scope.network.existing();
    // Assumes that an instance profile's role has the profile's name, as it does when created in the console.
    let existing_names = [&existing.instance_profile, &existing.flow_log_role].into_iter().flatten();
    // An existing role's ARN may have a path before its name.
    let existing_roles = existing_names.flat_map(|name| [format!("role/{name}"), format!("role/*/{name}")]);
    let mut services = vec!["ec2.amazonaws.com", "vpc-flow-logs.amazonaws.com"];
    if scope.network.partition() == "aws-cn" {
        services.push("ec2.amazonaws.com.cn");
    }
    Statement::new("PassRoles", existing_roles.map(|role| scope.iam_arn(&role)).chain(scope.own_roles()))
        .allow("iam", "PassRole")
        .when("StringEquals", "iam:PassedToService", services)
}

fn storage(scope: &PolicyScope<'_>) -> Vec<Statement> {
    let objects = ["artifacts", "state"].map(|purpose| format!("{}/*", scope.bucket(purpose)));
    vec![
        Statement::new("UseObjects", objects.into_iter().chain([scope.terraform_object("*")]))
            .allow("s3", "AbortMultipartUpload DeleteObject GetObject GetObjectVersion PutObject PutObjectTagging")
            .condensed_to("s3:*"),
        Statement::new("ReadBackups", [format!("{}/*", scope.bucket("backups"))])
            .allow("s3", "GetObject")
            .condensed_to("s3:Get*"),
        Statement::new("DeleteOldBinaries", [format!("{}/kvnode/*", scope.bucket("artifacts"))])
            .allow("s3", "DeleteObjectVersion")
            .condensed_to("s3:*"),
        // A cluster of release 0.3.0 gets this bucket from the first command that takes the lock.
        Statement::new("CreateLockBucket", [scope.bucket("state")]).allow("s3", BUCKET_SETUP).condensed_to("s3:*"),
        Statement::new("UseNodeSecrets", [scope.parameters()])
            .allow("ssm", "AddTagsToResource DeleteParameter GetParameter PutParameter RemoveTagsFromResource")
            .condensed_to("ssm:*"),
    ]
}

fn remote_commands(scope: &PolicyScope<'_>) -> Vec<Statement> {
    let aws_owned_arn = |resource| scope.arn("ssm", scope.network.region(), "", resource);
    let documents = [
        aws_owned_arn("document/AWS-RunShellScript"),
        aws_owned_arn("document/AWS-StartPortForwardingSessionToRemoteHost"),
        scope.regional_arn("ssm", "document/SSM-SessionManagerRunShell"),
    ];

    vec![
        Statement::new("ReachNodes", [scope.ec2_arn("instance/*")]).allow("ssm", "SendCommand StartSession").when(
            "StringEquals",
            &format!("ssm:resourceTag/{CLUSTER_TAG}"),
            scope.network.cluster(),
        ),
        Statement::new("UseDocuments", documents).allow("ssm", "SendCommand StartSession"),
        Statement::new("EncryptSessions", &scope.network.draft().session_kms_key).allow("kms", "GenerateDataKey"),
        // Neither can be limited to a resource. They need a command's id or a session's token.
        Statement::new("ReceiveOutput", ["*"])
            .allow("ssm", "GetCommandInvocation")
            .allow("ssmmessages", "OpenDataChannel"),
        // Session Manager closes a connection about once an hour, and the plugin then calls `ResumeSession`
        // (aws/session-manager-plugin, issues 135 and 136).
        // A session's ARN does not identify an assumed role. This tag, which Session Manager sets, does.
        Statement::new("ResumeAndEndOwnSessions", ["*"]).allow("ssm", "ResumeSession TerminateSession").when(
            "StringLike",
            "ssm:resourceTag/aws:ssmmessages:session-id",
            "${aws:userid}*",
        ),
    ]
}

/// Returns the statements for the secrets that operators share through Secrets Manager.
pub(super) fn shared_secrets(scope: &PolicyScope<'_>) -> Vec<Statement> {
    let secrets = scope.regional_arn("secretsmanager", &format!("secret:{}.shared/*", scope.network.cluster()));
    let mut statements = vec![
        Statement::new("UseSharedSecrets", [&secrets])
            .allow("secretsmanager", "CreateSecret DeleteSecret GetSecretValue TagResource")
            .condensed_to("secretsmanager:*"),
    ];

    // `kvctl cluster share` may also need a customer's KMS key, and moves the secrets that earlier releases stored
    // in SSM parameters.
    if scope.shared {
        let parameters = scope.regional_arn("ssm", &format!("parameter{}/*", scope.network.shared_path()));
        // `share --kms-key` takes any key or alias, so the key is limited by what it encrypts.
        statements.extend([
            Statement::new("EncryptSharedSecrets", ["*"]).allow("kms", "Decrypt GenerateDataKey").when(
                "StringLike",
                "kms:EncryptionContext:SecretARN",
                secrets,
            ),
            Statement::new("UseSharedParameters", [&parameters])
                .allow("ssm", "DeleteParameter GetParameter")
                .condensed_to("ssm:*"),
            Statement::new("DecryptSharedParameters", ["*"]).allow("kms", "Decrypt").when(
                "StringLike",
                "kms:EncryptionContext:PARAMETER_ARN",
                parameters,
            ),
        ]);
    }
    statements
}
