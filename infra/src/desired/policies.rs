//! IAM policy documents as canonical JSON (sorted keys, no whitespace), so that they can be compared as strings.
//!
//! Each policy grants the least privilege needed. Documents read from AWS must be canonicalised before comparison.

use serde_json::{Value, json};

use super::DesiredInputs;
use crate::network::Network;
use crate::resource::{ADDRESS_TAG, Bucket, CLUSTER_TAG, FORMAT_TAG, Role};

/// The version of the IAM policy language.
const VERSION: &str = "2012-10-17";

fn document(statements: &[Value]) -> String {
    // serde_json keeps the keys of an object sorted.
    json!({ "Version": VERSION, "Statement": statements }).to_string()
}

/// All inline policies of a role as one document.
#[must_use]
pub fn merged_policy(role: &Role) -> String {
    let documents = role.policies.values().filter_map(|text| serde_json::from_str::<Value>(text).ok());
    let statements = documents.flat_map(|policy| policy["Statement"].as_array().cloned().unwrap_or_default());
    document(&statements.collect::<Vec<_>>())
}

/// Returns the trust policy that lets EC2 instances assume a role.
pub(super) fn instance_trust_policy(network: &Network) -> String {
    let service = if network.partition() == "aws-cn" { "ec2.amazonaws.com.cn" } else { "ec2.amazonaws.com" };
    document(&[json!({ "Effect": "Allow", "Action": "sts:AssumeRole", "Principal": { "Service": service } })])
}

/// Returns the trust policy that lets flow logs assume a role. It is limited to this account, to prevent a confused
/// deputy.
pub(super) fn flow_logs_trust(network: &Network, inputs: &DesiredInputs) -> String {
    let source = arn(network, inputs, "ec2", "vpc-flow-log/*");
    document(&[json!({
        "Effect": "Allow",
        "Action": "sts:AssumeRole",
        "Principal": { "Service": "vpc-flow-logs.amazonaws.com" },
        "Condition": {
            "StringEquals": { "aws:SourceAccount": inputs.account },
            "ArnLike": { "aws:SourceArn": source },
        },
    })])
}

/// Allows flow logs to write to their log group. The service lists groups and streams before it writes.
pub(super) fn write_flow_logs(network: &Network, inputs: &DesiredInputs, group: &str) -> String {
    let group = arn(network, inputs, "logs", &format!("log-group:{group}"));
    let write = ["logs:CreateLogStream", "logs:DescribeLogStreams", "logs:PutLogEvents"];
    let every_group = arn(network, inputs, "logs", "log-group:*");
    document(&[
        json!({ "Effect": "Allow", "Action": write, "Resource": [group.clone(), format!("{group}:*")] }),
        json!({ "Effect": "Allow", "Action": ["logs:DescribeLogGroups"], "Resource": [every_group] }),
    ])
}

/// Allows nodes to read all kvnode binaries, because an instance launched with an older one may fetch it again.
pub(super) fn read_artifacts_policy(network: &Network, inputs: &DesiredInputs) -> String {
    let objects = format!("arn:{}:s3:::{}/kvnode/*", network.partition(), network.bucket(&inputs.account));
    document(&[json!({ "Effect": "Allow", "Action": ["s3:GetObject"], "Resource": [objects] })])
}

/// Allows nodes to add backups, and to read one in order to copy it to `latest/`. They cannot delete, and versioning
/// keeps what they overwrite.
pub(super) fn write_backups_policy(network: &Network, inputs: &DesiredInputs) -> String {
    let bucket = format!("arn:{}:s3:::{}", network.partition(), network.backup_bucket(&inputs.account));
    let allow = |actions: [&str; 2], path: &str| {
        let resource = format!("{bucket}{path}");
        json!({ "Effect": "Allow", "Action": actions, "Resource": [resource] })
    };
    document(&[
        allow(["s3:ListBucket", "s3:ListBucketMultipartUploads"], ""),
        allow(["s3:AbortMultipartUpload", "s3:PutObject"], "/*"),
        allow(["s3:GetObject", "s3:GetObjectTagging"], &format!("/{}*", Bucket::DAILY_PREFIX)),
    ])
}

/// Allows a node's metrics job to publish in the cluster's namespace, to read its image's age, and to start another
/// node that EC2 stopped when it retired the host.
pub(super) fn metrics_job_policy(network: &Network, inputs: &DesiredInputs) -> String {
    document(&[
        // This statement must stay first: the role upgrade recognises the policy of release 0.5.0 as just this one.
        json!({
            "Effect": "Allow",
            "Action": ["cloudwatch:PutMetricData"],
            "Resource": ["*"],
            "Condition": { "StringEquals": { "cloudwatch:namespace": network.metrics_namespace() } },
        }),
        json!({ "Effect": "Allow", "Action": ["ec2:DescribeImages", "ec2:DescribeInstances"], "Resource": ["*"] }),
        json!({
            "Effect": "Allow",
            "Action": ["ec2:StartInstances"],
            "Resource": [arn(network, inputs, "ec2", "instance/*")],
            "Condition": { "StringEquals": { format!("aws:ResourceTag/{CLUSTER_TAG}"): network.cluster() } },
        }),
        // To start an instance, EC2 needs a grant for the key of its volumes. Any key is allowed, because they may use
        // the account's default key or an earlier `kms_key`.
        json!({
            "Effect": "Allow",
            "Action": ["kms:CreateGrant"],
            "Resource": [format!("arn:{}:kms:{}:*:key/*", network.partition(), network.region())],
            "Condition": { "Bool": { "kms:GrantIsForAWSResource": "true" }, "StringLike": { "kms:ViaService": "ec2.*" } },
        }),
    ])
}

/// Allows each node to read the cluster's shared secrets and its own private key, and no other parameter.
///
/// One role serves all nodes: an instance's credentials carry its private address, which must equal the address tag of
/// the key's parameter.
pub(super) fn read_secrets_policy(network: &Network, inputs: &DesiredInputs) -> String {
    let parameter = |path: &str| arn(network, inputs, "ssm", &format!("parameter{}", network.parameter(path)));
    let shared = ["ca.pem", "gossip-keyring", "nodes/*/certificate.pem", "tokens*"].map(parameter);
    let actions = ["ssm:GetParameter", "ssm:GetParameters"];
    let address_tag = format!("aws:ResourceTag/{ADDRESS_TAG}");
    document(&[
        json!({ "Effect": "Allow", "Action": actions, "Resource": shared }),
        json!({
            "Effect": "Allow",
            "Action": actions,
            "Resource": [parameter("nodes/*/key.pem")],
            "Condition": { "StringEquals": { address_tag: "${aws:Ec2InstanceSourcePrivateIPv4}" } },
        }),
    ])
}

/// Allows nodes to describe volumes, and to delete the tag that marks one of the cluster's volumes as unformatted. They
/// cannot set that tag. `DescribeVolumes` cannot be limited to resources.
pub(super) fn volume_formatting_policy(network: &Network, inputs: &DesiredInputs) -> String {
    document(&[
        json!({ "Effect": "Allow", "Action": ["ec2:DescribeVolumes"], "Resource": ["*"] }),
        json!({
            "Effect": "Allow",
            "Action": ["ec2:DeleteTags"],
            "Resource": [arn(network, inputs, "ec2", "volume/*")],
            "Condition": {
                "StringEquals": { format!("aws:ResourceTag/{CLUSTER_TAG}"): network.cluster() },
                "ForAllValues:StringEquals": { "aws:TagKeys": FORMAT_TAG },
                // `DeleteTags` without keys deletes all tags, and only this condition prevents that.
                "Null": { "aws:TagKeys": "false" },
            },
        }),
    ])
}

/// Allows the SSM agent to receive commands. The AWS managed policy is not used, because it would let every node read
/// every parameter in the account.
pub(super) fn ssm_agent_policy() -> String {
    let actions = [
        "ec2messages:AcknowledgeMessage",
        "ec2messages:DeleteMessage",
        "ec2messages:FailMessage",
        "ec2messages:GetEndpoint",
        "ec2messages:GetMessages",
        "ec2messages:SendReply",
        "ssm:DescribeAssociation",
        "ssm:DescribeDocument",
        "ssm:GetDocument",
        "ssm:ListAssociations",
        "ssm:ListInstanceAssociations",
        "ssm:UpdateAssociationStatus",
        "ssm:UpdateInstanceAssociationStatus",
        "ssm:UpdateInstanceInformation",
        "ssmmessages:CreateControlChannel",
        "ssmmessages:CreateDataChannel",
        "ssmmessages:OpenControlChannel",
        "ssmmessages:OpenDataChannel",
    ];
    document(&[json!({ "Effect": "Allow", "Action": actions, "Resource": ["*"] })])
}

/// Allows the SSM agent to decrypt the data key of a session, which the operator's plugin generates.
pub(super) fn decrypt_sessions_policy(key: &str) -> String {
    document(&[json!({ "Effect": "Allow", "Action": ["kms:Decrypt"], "Resource": [key] })])
}

fn arn(network: &Network, inputs: &DesiredInputs, service: &str, what: &str) -> String {
    format!("arn:{}:{service}:{}:{}:{what}", network.partition(), network.region(), inputs.account)
}
