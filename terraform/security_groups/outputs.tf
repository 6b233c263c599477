# Groups by role.

output "security_group_ids" {
  description = "Ids of the groups by role: nodes, lb, monitoring."
  value       = { for role, group in aws_security_group.main : role => group.id }
}

output "default_security_group_id" {
  description = "Id of the network's own group, which holds no rule."
  value       = one(aws_default_security_group.main[*].id)
}

output "ready" {
  description = "Ids that exist once the groups let pass what they should."
  value = concat(
    [for rule in aws_vpc_security_group_ingress_rule.main : rule.id],
    [for rule in aws_vpc_security_group_egress_rule.main : rule.id],
  )
}
