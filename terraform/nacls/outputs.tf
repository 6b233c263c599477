# The network ACLs of the private and the public subnets.

output "network_acl_ids" {
  description = "IDs of the network ACLs: private, public."
  value       = { for role, list in aws_network_acl.main : role => list.id }
}

output "ready" {
  description = "IDs to depend on: they are known once every subnet has its complete network ACL."
  value = concat(
    [for association in aws_network_acl_association.private : association.id],
    [for association in aws_network_acl_association.public : association.id],
  )
}
