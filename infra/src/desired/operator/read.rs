//! The statements for reading a cluster's resources.
//!
//! Most `Describe` actions cannot be limited to resources. Those that return content, such as an instance's user data,
//! can be, and are.

use super::scope::PolicyScope;
use super::statement::Statement;

const EC2_LISTINGS: &str = "DescribeAccountAttributes DescribeAddresses DescribeAddressesAttribute \
    DescribeAvailabilityZones DescribeFlowLogs DescribeIamInstanceProfileAssociations DescribeImages \
    DescribeInstanceCreditSpecifications DescribeInstanceStatus DescribeInstanceTypeOfferings DescribeInstanceTypes \
    DescribeInstances DescribeInternetGateways DescribeManagedPrefixLists DescribeNatGateways DescribeNetworkAcls \
    DescribeNetworkInterfaces DescribePrefixLists DescribeRouteTables DescribeSecurityGroupRules DescribeSecurityGroups \
    DescribeSnapshots DescribeSubnets DescribeTags DescribeVolumes DescribeVolumesModifications DescribeVpcAttribute \
    DescribeVpcBlockPublicAccessOptions DescribeVpcEndpointServices DescribeVpcEndpoints DescribeVpcs \
    GetEbsDefaultKmsKeyId GetManagedPrefixListEntries GetSecurityGroupsForVpc";
/// `ec2:Describe*` would include other teams' user data, launch templates, spot requests and VPN keys.
const CONDENSED_LISTINGS: &str = "acm:List* ec2:DescribeA* ec2:DescribeFlow* ec2:DescribeIam* ec2:DescribeImages \
    ec2:DescribeIn*s ec2:DescribeN* ec2:Describe*Lists ec2:DescribeRoute* ec2:DescribeSe* ec2:DescribeSn* \
    ec2:DescribeSu* ec2:DescribeVo* ec2:DescribeVpc* ec2:GetEbs* ec2:GetManagedP* ec2:GetSec* \
    elasticloadbalancing:Describe* logs:ListTags* ssm:ListTags*";
const BALANCER_LISTINGS: &str = "DescribeCapacityReservation DescribeListenerAttributes DescribeListeners \
    DescribeLoadBalancerAttributes DescribeLoadBalancers DescribeRules DescribeTags DescribeTargetGroupAttributes \
    DescribeTargetGroups DescribeTargetHealth";
/// Terraform reads every setting of a bucket, including those that it does not manage.
const BUCKET_READS: &str = "GetAccelerateConfiguration GetBucketAcl GetBucketCORS GetBucketLocation GetBucketLogging \
    GetBucketObjectLockConfiguration GetBucketPolicy GetBucketPublicAccessBlock GetBucketRequestPayment \
    GetBucketTagging GetBucketVersioning GetBucketWebsite GetEncryptionConfiguration GetLifecycleConfiguration \
    GetReplicationConfiguration ListBucket ListBucketMultipartUploads ListBucketVersions ListTagsForResource";

pub(super) fn statements(scope: &PolicyScope<'_>) -> Vec<Statement> {
    let [alarms, topic] = scope.alerts();
    let existing_topic = scope.network.draft().alerts.iter().filter(|recipient| recipient.starts_with("arn:"));

    vec![
        Statement::new("ListResources", ["*"])
            .allow("acm", "DescribeCertificate ListCertificates ListTagsForCertificate")
            .allow("cloudwatch", "DescribeAlarms")
            .allow("ec2", EC2_LISTINGS)
            .allow("elasticloadbalancing", BALANCER_LISTINGS)
            .allow("iam", "GetInstanceProfile GetRole")
            .allow("logs", "DescribeLogGroups ListTagsForResource")
            .allow("servicequotas", "GetServiceQuota")
            .allow("ssm", "DescribeParameters ListTagsForResource")
            .condensed_to(CONDENSED_LISTINGS),
        scope.on_tagged("ReadInstances", "ec2", "DescribeInstanceAttribute GetConsoleOutput"),
        read_roles(scope),
        Statement::new("ReadBucketSettings", scope.own_buckets()).allow("s3", BUCKET_READS).condensed_to("s3:*"),
        Statement::new("ReadTerraformBucketSettings", [scope.terraform_bucket()])
            .allow("s3", BUCKET_READS)
            .condensed_to("s3:Get* s3:List*"),
        read_objects(scope),
        Statement::new("ReadAlarms", [alarms])
            .allow("cloudwatch", "ListTagsForResource")
            .condensed_to("cloudwatch:*Resource"),
        Statement::new("ReadAlertTopic", [topic])
            .allow("sns", "GetSubscriptionAttributes GetTopicAttributes ListSubscriptionsByTopic ListTagsForResource")
            .condensed_to("sns:*"),
        Statement::new("CheckExistingTopic", existing_topic)
            .allow("sns", "GetTopicAttributes ListSubscriptionsByTopic"),
        Statement::new("ResolveImage", image_parameters(scope)).allow("ssm", "GetParameter"),
        // The Terraform modules up to 0.6.0 call this with an image's id in place of an instance's, hence the odd ARN.
        Statement::new("ReadImageFirmware", [scope.ec2_arn("instance/ami-*")]).allow("ec2", "GetInstanceUefiData"),
        read_dns(scope),
    ]
}

fn read_roles(scope: &PolicyScope<'_>) -> Statement {
    let owns_profile = scope.network.existing().instance_profile.is_none();
    let profile_reads = if owns_profile { "ListInstanceProfileTags" } else { "" };
    Statement::new("ReadRoles", scope.own_identities())
        .allow("iam", "GetRolePolicy ListAttachedRolePolicies ListInstanceProfilesForRole ListRolePolicies")
        .allow("iam", profile_reads)
        .condensed_to("iam:List*")
}

fn read_objects(scope: &PolicyScope<'_>) -> Statement {
    // A reader gets only the binaries in the artifact bucket, because the bucket may also hold backups.
    let objects = [("artifacts", "kvnode/*"), ("state", "state.json*")];
    Statement::new(
        "ReadBinariesAndClusterRecord",
        objects.map(|(bucket, key)| format!("{}/{key}", scope.bucket(bucket))),
    )
    .allow("s3", "GetObject GetObjectTagging")
    .condensed_to("s3:*")
}

fn read_dns(scope: &PolicyScope<'_>) -> Statement {
    // Terraform polls the Route 53 change until it has reached all name servers.
    let dns = scope.hosted_zone().into_iter().flat_map(|zone| [zone, scope.arn("route53", "", "", "change/*")]);
    Statement::new("ReadDns", dns)
        .allow("route53", "GetChange GetHostedZone ListResourceRecordSets")
        .condensed_to("route53:Get* route53:List*")
}

/// Returns the ARNs of the SSM parameters that may hold the id of the nodes' image.
fn image_parameters(scope: &PolicyScope<'_>) -> Vec<String> {
    let image = &scope.network.draft().image;
    // AWS's public parameters have no account in their ARNs.
    let mut arns = vec![scope.arn("ssm", scope.network.region(), "", "parameter/aws/service/*")];
    let is_own_parameter = image.starts_with('/') && !image.starts_with("/aws/service/");
    if is_own_parameter {
        arns.push(scope.regional_arn("ssm", &format!("parameter{image}")));
    }
    arns
}

/// Returns the additional statements that `terraform plan` needs. They expose secrets: Terraform decrypts every SSM
/// parameter that it refreshes.
pub(super) fn terraform_plan(scope: &PolicyScope<'_>) -> Vec<Statement> {
    vec![
        Statement::new("ReadTerraformState", [scope.terraform_object("*")]).allow("s3", "GetObject"),
        Statement::new("LockTerraformState", [scope.terraform_object("terraform.tfstate.tflock")])
            .allow("s3", "DeleteObject PutObject"),
        Statement::new("ReadNodeSecrets", [scope.parameters()]).allow("ssm", "GetParameter"),
    ]
}
