# Groups by role.

output "security_group_ids" {
  description = "IDs of the security groups by role: nodes, lb, monitoring."
  value       = { for role, group in aws_security_group.main : role => group.id }
}

output "default_security_group_id" {
  description = "ID of the VPC's default security group, which has no rules."
  value       = one(aws_default_security_group.main[*].id)
}

output "ready" {
  description = "IDs to depend on: they are known once the security groups have their rules."
  value = concat(
    [for rule in aws_vpc_security_group_ingress_rule.main : rule.id],
    [for rule in aws_vpc_security_group_egress_rule.main : rule.id],
  )
}
