//! The ARNs and tag conditions that limit a statement to one cluster.
//!
//! EC2 authorizes a request once for each resource in it. A new resource has the request's tags, and an existing one
//! its own, so an action that creates something inside another resource needs two statements.

use super::statement::Statement;
use crate::network::Network;
use crate::resource::CLUSTER_TAG;

/// The cluster and account that a policy is for.
pub(super) struct PolicyScope<'a> {
    pub(super) network: &'a Network,
    pub(super) account: &'a str,
    pub(super) shared: bool,
}

impl PolicyScope<'_> {
    pub(super) fn arn(&self, service: &str, region: &str, account: &str, resource: &str) -> String {
        format!("arn:{}:{service}:{region}:{account}:{resource}", self.network.partition())
    }

    /// The ARN of a resource in the cluster's region and account.
    pub(super) fn regional_arn(&self, service: &str, resource: &str) -> String {
        self.arn(service, self.network.region(), self.account, resource)
    }

    /// The account is left open: images and snapshots have none, and a shared VPC has its owner's.
    pub(super) fn ec2_arn(&self, resource: &str) -> String {
        self.arn("ec2", self.network.region(), "*", resource)
    }

    pub(super) fn iam_arn(&self, resource: &str) -> String {
        self.arn("iam", "", self.account, resource)
    }

    pub(super) fn parameters(&self) -> String {
        self.regional_arn("ssm", &format!("parameter{}", self.network.parameter("*")))
    }

    /// An unknown account is any twelve characters. `CLUSTER-state-*` would match the buckets of `CLUSTER-state`.
    fn account_in_name(&self) -> &str {
        if self.account == "*" { "????????????" } else { self.account }
    }

    /// The ARN of one of the cluster's buckets: `artifacts`, `backups` or `state`.
    pub(super) fn bucket(&self, purpose: &str) -> String {
        self.arn("s3", "", "", &self.network.name_in_region(&format!("{purpose}-{}", self.account_in_name())))
    }

    pub(super) fn own_buckets(&self) -> [String; 3] {
        ["artifacts", "backups", "state"].map(|purpose| self.bucket(purpose))
    }

    /// The bucket for Terraform's states, which the project's clusters share.
    pub(super) fn terraform_bucket(&self) -> String {
        self.arn("s3", "", "", &self.network.state_bucket(self.account_in_name()))
    }

    pub(super) fn terraform_object(&self, name: &str) -> String {
        format!("{}/{}/{name}", self.terraform_bucket(), self.network.cluster())
    }

    /// The cluster's target group and any copy of it, which `up` deletes.
    pub(super) fn target_groups(&self) -> String {
        self.regional_arn("elasticloadbalancing", &format!("targetgroup/{}", self.network.name("tg-*")))
    }

    /// The cluster's alarms and its own topic.
    pub(super) fn alerts(&self) -> [String; 2] {
        let alarms = format!("alarm:{}", self.network.name("alarm-*"));
        [self.regional_arn("cloudwatch", &alarms), self.regional_arn("sns", &self.network.name("alerts"))]
    }

    pub(super) fn hosted_zone(&self) -> Option<String> {
        self.network.alias().map(|alias| self.arn("route53", "", "", &format!("hostedzone/{}", alias.zone)))
    }

    /// The roles that kvctl creates.
    pub(super) fn own_roles(&self) -> Vec<String> {
        let existing = self.network.existing();
        let arn = |name: &str| self.iam_arn(&format!("role/{}", self.network.name_in_region(name)));

        let mut roles = Vec::new();
        if existing.instance_profile.is_none() {
            roles.push(arn("role-nodes"));
        }
        if existing.flow_log_role.is_none() && self.network.has_flow_log() {
            roles.push(arn("role-flow-logs"));
        }
        roles
    }

    /// The roles and the instance profile that kvctl creates.
    pub(super) fn own_identities(&self) -> Vec<String> {
        let mut identities = self.own_roles();
        if self.network.existing().instance_profile.is_none() {
            let profile = self.network.name_in_region("profile-nodes");
            identities.push(self.iam_arn(&format!("instance-profile/{profile}")));
        }
        identities
    }

    /// Allows actions on resources that have the cluster's tag.
    pub(super) fn on_tagged(&self, id: &'static str, service: &str, actions: &str) -> Statement {
        Statement::new(id, [self.arn(service, self.network.region(), "*", "*")])
            .allow(service, actions)
            .when("StringEquals", &format!("aws:ResourceTag/{CLUSTER_TAG}"), self.network.cluster())
            // This condition prevents retagging a resource into another cluster.
            .when("StringEqualsIfExists", &format!("aws:RequestTag/{CLUSTER_TAG}"), self.network.cluster())
            // Only the patterns that match one of `actions` take effect. ACM's are narrow, because `acm:*` would allow
            // exporting private keys.
            .condensed_to("acm:Add* acm:Delete* acm:Import* acm:Remove* ec2:*")
    }

    /// Starts a statement about new resources, which must get the cluster's tag.
    pub(super) fn on_new(&self, id: &'static str) -> Statement {
        self.with_requested_tag(Statement::new(id, ["*"])).when(
            "StringEquals",
            "aws:RequestedRegion",
            self.network.region(),
        )
    }

    /// Allows giving the cluster's tag to EC2 resources of a type that have neither that tag nor a name.
    pub(super) fn tag_unnamed(&self, id: &'static str, resource_type: &str) -> Statement {
        self.with_requested_tag(Statement::new(id, [self.ec2_arn(&format!("{resource_type}/*"))]))
            .allow("ec2", "CreateTags")
            .when("Null", &format!("aws:ResourceTag/{CLUSTER_TAG}"), "true")
            .when("Null", "aws:ResourceTag/Name", "true")
    }

    fn with_requested_tag(&self, statement: Statement) -> Statement {
        statement.when("StringEquals", &format!("aws:RequestTag/{CLUSTER_TAG}"), self.network.cluster())
    }
}
