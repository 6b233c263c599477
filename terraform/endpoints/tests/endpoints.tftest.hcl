# The endpoints that replace NAT gateways.

mock_provider "aws" {}

variables {
  name           = "kvstore-dev"
  tags           = { "kvstore:cluster" = "kvstore-dev" }
  region         = "cn-north-1"
  enabled        = true
  vpc_id         = "vpc-1"
  subnet_ids     = { cn-north-1a = "subnet-a", cn-north-1b = "subnet-b" }
  nodes_group_id = "sg-nodes"
}

run "only_nodes_reach_the_endpoints_in_every_zone" {
  assert {
    condition     = alltrue([for one in aws_vpc_endpoint.main : one.private_dns_enabled && one.subnet_ids == toset(["subnet-a", "subnet-b"])])
    error_message = "Every endpoint needs private DNS and an interface in each zone."
  }
  assert {
    condition     = aws_vpc_security_group_ingress_rule.https[0].referenced_security_group_id == "sg-nodes"
    error_message = "Only the nodes may use the endpoints."
  }
  assert {
    condition     = aws_vpc_endpoint.main["ec2"].service_name == "cn.com.amazonaws.cn-north-1.ec2" && aws_vpc_endpoint.main["ssm"].service_name == "com.amazonaws.cn-north-1.ssm"
    error_message = "In China only the name of EC2 has a prefix."
  }
}
