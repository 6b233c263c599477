//! The statements for changing a cluster's network: zones, firewalls, the load balancer and its DNS name.
//!
//! In an existing VPC they allow no action that changes the VPC, its subnets, routes or ACLs.

use super::scope::PolicyScope;
use super::statement::Statement;

/// Actions that are authorized on a rule and on its group.
const RULE_CHANGES: &str = "AuthorizeSecurityGroupEgress AuthorizeSecurityGroupIngress ModifySecurityGroupRules";
const GROUP_CHANGES: &str = "DeleteSecurityGroup RevokeSecurityGroupEgress RevokeSecurityGroupIngress";
/// Actions that are authorized on the new resource and on its VPC or subnet.
const CREATIONS_IN_VPC: &str = "CreateFlowLogs CreateNatGateway CreateNetworkAcl CreateRouteTable CreateSecurityGroup CreateSubnet CreateVpcEndpoint";
const VPC_CHANGES: &str = "AssociateRouteTable AttachInternetGateway CreateNetworkAclEntry CreateRoute \
    DeleteInternetGateway DeleteNatGateway DeleteNetworkAcl DeleteNetworkAclEntry DeleteRoute DeleteRouteTable \
    DeleteSubnet DeleteVpcEndpoints DetachInternetGateway DisassociateAddress DisassociateRouteTable \
    ModifySubnetAttribute ModifyVpcAttribute ModifyVpcEndpoint ReleaseAddress ReplaceNetworkAclAssociation \
    ReplaceNetworkAclEntry ReplaceRoute ReplaceRouteTableAssociation";
const BALANCER_CHANGES: &str = "AddTags CreateListener CreateLoadBalancer CreateRule CreateTargetGroup DeleteListener \
    DeleteLoadBalancer DeleteRule DeleteTargetGroup ModifyListener ModifyListenerAttributes \
    ModifyLoadBalancerAttributes ModifyRule ModifyTargetGroup ModifyTargetGroupAttributes RemoveTags SetIpAddressType \
    SetRulePriorities SetSecurityGroups SetSubnets";

pub(super) fn statements(scope: &PolicyScope<'_>) -> Vec<Statement> {
    let network = scope.network;
    // The ARNs of listeners and rules contain the load balancer's name.
    let balancer = ["loadbalancer", "listener", "listener-rule"]
        .map(|kind| scope.regional_arn("elasticloadbalancing", &format!("{kind}/app/{}/*", network.name("alb"))));
    let log_group = scope.regional_arn("logs", &format!("log-group:{}", network.name("lg-flow-logs")));

    let mut statements = match network.vpc_id() {
        Some(vpc) => existing_vpc(scope, vpc),
        None => own_vpc(scope),
    };
    statements.extend([
        scope.on_tagged("ChangeGroupsAndFlowLog", "ec2", &format!("{GROUP_CHANGES} {RULE_CHANGES} DeleteFlowLogs")),
        Statement::new("ChangeRulesOfThoseGroups", [scope.ec2_arn("security-group-rule/*")])
            .allow("ec2", RULE_CHANGES)
            .condensed_to("ec2:Authorize* ec2:ModifySec*"),
        // A rule that was restored by hand has no tags. Its tags grant nothing, because a change also needs its group.
        scope.tag_unnamed("TagUnnamedRules", "security-group-rule"),
        Statement::new("ChangeLoadBalancer", balancer.into_iter().chain([scope.target_groups()]))
            .allow("elasticloadbalancing", BALANCER_CHANGES)
            .condensed_to("elasticloadbalancing:*"),
        Statement::new("ChangeLogGroup", [format!("{log_group}:*"), log_group])
            .allow("logs", "CreateLogGroup DeleteLogGroup DeleteRetentionPolicy PutRetentionPolicy")
            .allow("logs", "TagResource UntagResource")
            .condensed_to("logs:*"),
    ]);

    statements.extend(certificate_request(scope));
    statements.extend(change_dns_name(scope));
    statements
}

/// Allows changing the cluster's DNS record and its certificate's validation record, if it has a name in Route 53.
fn change_dns_name(scope: &PolicyScope<'_>) -> Option<Statement> {
    let alias = scope.network.alias()?;
    // ACM's validation record has 32 digits after its underscore. `_*` would include `_dmarc` and subdomains.
    let names = vec![format!("_{}.{}", "?".repeat(32), alias.name), alias.name];
    let statement = Statement::new("ChangeDnsName", scope.hosted_zone())
        .allow("route53", "ChangeResourceRecordSets")
        .when("ForAllValues:StringLike", "route53:ChangeResourceRecordSetsNormalizedRecordNames", names);
    Some(statement)
}

/// ACM issues a certificate for any name that the account has validated before, so the name must be the cluster's.
fn certificate_request(scope: &PolicyScope<'_>) -> Option<Statement> {
    let domain = scope.network.alias()?.name;
    let request = scope.on_new("RequestOwnCertificate").allow("acm", "RequestCertificate");
    Some(request.when("ForAllValues:StringEquals", "acm:DomainNames", domain))
}

fn own_vpc(scope: &PolicyScope<'_>) -> Vec<Statement> {
    vec![
        scope
            .on_new("CreateNetwork")
            .allow("ec2", CREATIONS_IN_VPC)
            .allow("ec2", "AllocateAddress CreateInternetGateway"),
        scope.on_tagged("ChangeNetwork", "ec2", VPC_CHANGES).allow("ec2", CREATIONS_IN_VPC),
        // The VPC's default ACL has no tags. The subnet must still be the cluster's.
        Statement::new("MoveOwnSubnetsBetweenAcls", [scope.ec2_arn("network-acl/*")])
            .allow("ec2", "ReplaceNetworkAclAssociation"),
        // Terraform disassociates the address of a deleted NAT gateway. EC2 authorizes that on the literal resource
        // `*/*`, which this pattern matches without matching any real resource.
        Statement::new("RemoveMissingAssociations", [scope.ec2_arn("?/?")])
            .allow("ec2", "DisassociateAddress DisassociateRouteTable")
            .condensed_to("ec2:Disassociate*"),
    ]
}

/// Returns the statements for creating security groups, the flow log and network interfaces in an existing VPC. kvctl
/// creates interfaces only to probe for free addresses in a shared VPC.
fn existing_vpc(scope: &PolicyScope<'_>, vpc: &str) -> Vec<Statement> {
    let flow_log = if scope.network.has_flow_log() { "CreateFlowLogs" } else { "" };
    let create_actions = format!("CreateNetworkInterface CreateSecurityGroup {flow_log}");
    let subnets = scope.network.existing().zones.values().filter_map(|zone| zone.private_subnet.as_ref());
    let parents = subnets.map(|id| format!("subnet/{id}")).chain([format!("vpc/{vpc}")]);
    vec![
        scope.on_new("CreateNetwork").allow("ec2", &create_actions),
        Statement::new("UseExistingVpc", parents.map(|parent| scope.ec2_arn(&parent))).allow("ec2", &create_actions),
        scope.on_tagged("ProbeAddresses", "ec2", "CreateNetworkInterface DeleteNetworkInterface"),
    ]
}
