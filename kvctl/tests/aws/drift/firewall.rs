//! Drift in security groups and network ACLs.

use super::DriftCall::Ec2;
use super::{DriftCase, check_all};

#[test]
fn plan_reverts_security_group_and_acl_drift() {
    check_all(&EDITS);
}

pub(super) const EDITS: [DriftCase; 15] = [
    DriftCase {
        name: "ssh from everywhere",
        calls: &[Ec2(
            "AuthorizeSecurityGroupIngress",
            &[
                ("GroupId", "@sg-nodes"),
                ("IpPermissions.1.IpProtocol", "tcp"),
                ("IpPermissions.1.FromPort", "22"),
                ("IpPermissions.1.ToPort", "22"),
                ("IpPermissions.1.IpRanges.1.CidrIp", "0.0.0.0/0"),
            ],
        )],
        steps: &["delete security-group-rule/*"],
        recreated: &[],
    },
    DriftCase {
        name: "everything from everywhere, of the other family",
        calls: &[Ec2(
            "AuthorizeSecurityGroupIngress",
            &[
                ("GroupId", "@sg-monitoring"),
                ("IpPermissions.1.IpProtocol", "-1"),
                ("IpPermissions.1.Ipv6Ranges.1.CidrIpv6", "::/0"),
            ],
        )],
        steps: &["delete security-group-rule/*"],
        recreated: &[],
    },
    DriftCase {
        name: "a rule for another of our groups",
        calls: &[Ec2(
            "AuthorizeSecurityGroupIngress",
            &[
                ("GroupId", "@sg-nodes"),
                ("IpPermissions.1.IpProtocol", "tcp"),
                ("IpPermissions.1.FromPort", "8080"),
                ("IpPermissions.1.ToPort", "8080"),
                ("IpPermissions.1.Groups.1.GroupId", "@sg-lb"),
            ],
        )],
        steps: &["delete security-group-rule/*"],
        recreated: &[],
    },
    DriftCase {
        name: "the network's own group opened",
        calls: &[Ec2(
            "AuthorizeSecurityGroupEgress",
            &[
                ("GroupId", "@sg-default"),
                ("IpPermissions.1.IpProtocol", "-1"),
                ("IpPermissions.1.IpRanges.1.CidrIp", "0.0.0.0/0"),
            ],
        )],
        steps: &["delete security-group-rule/*"],
        recreated: &[],
    },
    DriftCase {
        name: "a group without its tags",
        calls: &[Ec2(
            "DeleteTags",
            &[
                ("ResourceId.1", "@sg-nodes"),
                ("Tag.1.Key", "Environment"),
                ("Tag.2.Key", "ManagedBy"),
                ("Tag.3.Key", "Name"),
                ("Tag.4.Key", "Project"),
                ("Tag.5.Key", "Region"),
                ("Tag.6.Key", "kvstore:cluster"),
                ("Tag.7.Key", "kvstore:role"),
            ],
        )],
        steps: &[
            "change security-group/nodes: tag Environment, tag ManagedBy, tag Name, tag Project, tag Region, tag \
             kvstore:cluster, tag kvstore:role",
        ],
        recreated: &[],
    },
    DriftCase {
        name: "a rule revoked",
        calls: &[Ec2(
            "RevokeSecurityGroupIngress",
            &[
                ("GroupId", "@sg-nodes"),
                ("SecurityGroupRuleId.1", "@@kvstore-dev-sg-nodes/in/7946-7946/kvstore-dev-sg-nodes"),
            ],
        )],
        steps: &["create security-group-rule/nodes/in/tcp/7946/nodes"],
        recreated: &["kvstore-dev-sg-nodes/in/7946-7946/kvstore-dev-sg-nodes"],
    },
    DriftCase {
        name: "a rule described otherwise",
        calls: &[Ec2(
            "ModifySecurityGroupRules",
            &[
                ("GroupId", "@sg-nodes"),
                ("SecurityGroupRule.1.SecurityGroupRuleId", "@@kvstore-dev-sg-nodes/in/8080-8080/10.0.0.0/16"),
                ("SecurityGroupRule.1.SecurityGroupRule.IpProtocol", "tcp"),
                ("SecurityGroupRule.1.SecurityGroupRule.FromPort", "8080"),
                ("SecurityGroupRule.1.SecurityGroupRule.ToPort", "8080"),
                ("SecurityGroupRule.1.SecurityGroupRule.CidrIpv4", "10.0.0.0/16"),
                ("SecurityGroupRule.1.SecurityGroupRule.Description", "mine"),
            ],
        )],
        steps: &["change security-group-rule/nodes/in/tcp/8080/10.0.0.0/16: description"],
        recreated: &[],
    },
    DriftCase {
        name: "a rule widened",
        calls: &[Ec2(
            "ModifySecurityGroupRules",
            &[
                ("GroupId", "@sg-nodes"),
                ("SecurityGroupRule.1.SecurityGroupRuleId", "@@kvstore-dev-sg-nodes/in/8080-8080/10.0.0.0/16"),
                ("SecurityGroupRule.1.SecurityGroupRule.IpProtocol", "tcp"),
                ("SecurityGroupRule.1.SecurityGroupRule.FromPort", "8080"),
                ("SecurityGroupRule.1.SecurityGroupRule.ToPort", "8080"),
                ("SecurityGroupRule.1.SecurityGroupRule.CidrIpv4", "0.0.0.0/0"),
                ("SecurityGroupRule.1.SecurityGroupRule.Description", "REST from the network"),
            ],
        )],
        steps: &[
            "create security-group-rule/nodes/in/tcp/8080/10.0.0.0/16",
            "delete security-group-rule/kvstore-dev-sg-nodes/in/8080-8080/10.0.0.0/16",
        ],
        recreated: &["kvstore-dev-sg-nodes/in/8080-8080/10.0.0.0/16"],
    },
    DriftCase {
        name: "a rule's tag changed",
        calls: &[Ec2(
            "CreateTags",
            &[
                ("ResourceId.1", "@@kvstore-dev-sg-lb/in/8080-8080/0.0.0.0/0"),
                ("Tag.1.Key", "Environment"),
                ("Tag.1.Value", "prod"),
            ],
        )],
        steps: &["change security-group-rule/lb/in/tcp/8080/0.0.0.0/0: tag Environment"],
        recreated: &[],
    },
    DriftCase {
        name: "a group's name and project changed",
        calls: &[Ec2(
            "CreateTags",
            &[
                ("ResourceId.1", "@sg-lb"),
                ("Tag.1.Key", "Name"),
                ("Tag.1.Value", "mine"),
                ("Tag.2.Key", "Project"),
                ("Tag.2.Value", "mine"),
            ],
        )],
        steps: &["change security-group/lb: tag Name, tag Project"],
        recreated: &[],
    },
    DriftCase {
        name: "an entry deleted",
        calls: &[Ec2(
            "DeleteNetworkAclEntry",
            &[("NetworkAclId", "@acl-private"), ("RuleNumber", "200"), ("Egress", "false")],
        )],
        steps: &["create network-acl-entry/private/in/200"],
        recreated: &[],
    },
    DriftCase {
        name: "an entry turned into its contrary",
        calls: &[Ec2(
            "ReplaceNetworkAclEntry",
            &[
                ("NetworkAclId", "@acl-private"),
                ("RuleNumber", "210"),
                ("Egress", "false"),
                ("Protocol", "6"),
                ("RuleAction", "deny"),
                ("CidrBlock", "10.0.0.0/16"),
                ("PortRange.From", "7946"),
                ("PortRange.To", "7946"),
            ],
        )],
        steps: &["change network-acl-entry/private/in/210: action"],
        recreated: &[],
    },
    DriftCase {
        name: "an entry widened",
        calls: &[Ec2(
            "ReplaceNetworkAclEntry",
            &[
                ("NetworkAclId", "@acl-public"),
                ("RuleNumber", "300"),
                ("Egress", "false"),
                ("Protocol", "6"),
                ("RuleAction", "allow"),
                ("CidrBlock", "0.0.0.0/0"),
                ("PortRange.From", "0"),
                ("PortRange.To", "65535"),
            ],
        )],
        steps: &["change network-acl-entry/public/in/300: ports, cidr"],
        recreated: &[],
    },
    DriftCase {
        name: "an entry added before all others",
        calls: &[Ec2(
            "CreateNetworkAclEntry",
            &[
                ("NetworkAclId", "@acl-public"),
                ("RuleNumber", "5"),
                ("Egress", "false"),
                ("Protocol", "-1"),
                ("RuleAction", "allow"),
                ("CidrBlock", "0.0.0.0/0"),
            ],
        )],
        steps: &["delete network-acl-entry/kvstore-dev-acl-public/in/5"],
        recreated: &[],
    },
    DriftCase {
        name: "a subnet back in the network's own list",
        calls: &[Ec2(
            "ReplaceNetworkAclAssociation",
            &[
                ("AssociationId", "@@kvstore-dev-subnet-private-us-east-1a/acl"),
                ("NetworkAclId", "@@(the network's own acl)"),
            ],
        )],
        steps: &["change network-acl-association/private-us-east-1a: acl"],
        recreated: &["kvstore-dev-subnet-private-us-east-1a/acl"],
    },
];
