# The IDs and addresses that kvctl and operators need.

output "cluster" {
  description = "The cluster's name: project-environment."
  value       = local.name
}

output "account" {
  description = "ID of the AWS account that holds the cluster."
  value       = local.account
}

output "vpc_id" {
  description = "ID of the VPC."
  value       = module.vpc.vpc_id
}

output "private_subnet_ids" {
  description = "IDs of the private subnets by zone."
  value       = module.vpc.private_subnet_ids
}

output "public_subnet_ids" {
  description = "IDs of the public subnets by zone."
  value       = module.vpc.public_subnet_ids
}

output "security_group_ids" {
  description = "IDs of the security groups by role: nodes, lb, monitoring."
  value       = module.security_groups.security_group_ids
}

output "network_acl_ids" {
  description = "IDs of the network ACLs: private, public."
  value       = module.nacls.network_acl_ids
}

output "nat_gateway_ids" {
  description = "IDs of the NAT gateways by zone."
  value       = module.nat.nat_gateway_ids
}

output "nat_public_addresses" {
  description = "Public IP address of each zone's NAT gateway."
  value       = module.nat.public_addresses
}

output "load_balancer_dns_name" {
  description = "Host name of the load balancer; null with a single zone."
  value       = one([for balancer in module.alb : balancer.dns_name])
}

output "load_balancer_arn" {
  description = "ARN of the load balancer; null with a single zone."
  value       = one([for balancer in module.alb : balancer.load_balancer_arn])
}

output "target_group_arn" {
  description = "ARN of the target group; null with a single zone."
  value       = one([for balancer in module.alb : balancer.target_group_arn])
}

output "node_addresses" {
  description = "Private addresses by node."
  value       = module.nodes.addresses
}

output "instance_ids" {
  description = "IDs of the instances by node."
  value       = module.nodes.instance_ids
}

output "volume_ids" {
  description = "IDs of the data volumes by node."
  value       = module.nodes.volume_ids
}

output "artifact_bucket" {
  description = "Name of the bucket that holds the kvnode binary."
  value       = module.nodes.artifact_bucket
}

output "log_group_name" {
  description = "Name of the log group for flow logs."
  value       = module.vpc_flow.log_group_name
}

output "backup_bucket" {
  description = "Name of the bucket that the nodes back up to; null without one."
  value       = module.nodes.backup_bucket
}

output "jobs_command" {
  description = "Input for `aws ssm send-command --cli-input-json`, which applies backups and alerts to running instances."
  value       = module.nodes.jobs_command
  sensitive   = true
}

output "alert_topic_arn" {
  description = "ARN of the SNS topic that the alarms notify; null without alerts."
  value       = one([for alerts in module.alerts : alerts.topic_arn])
}
