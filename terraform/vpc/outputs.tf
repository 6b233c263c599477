# IDs by zone. The output `ready` also waits for the routes.

output "vpc_id" {
  description = "ID of the VPC."
  value       = var.vpc_id != null ? var.vpc_id : aws_vpc.main[0].id
}

output "internet_gateway_id" {
  description = "ID of the internet gateway, if there is one."
  value       = var.vpc_id != null || !var.internet_gateway ? "none" : aws_internet_gateway.main[0].id
}

output "private_subnet_ids" {
  description = "IDs of the private subnets by zone."
  value       = var.vpc_id != null ? var.private_subnet_ids : { for zone, subnet in aws_subnet.private : zone => subnet.id }
}

output "public_subnet_ids" {
  description = "IDs of the public subnets by zone."
  value       = var.vpc_id != null ? var.public_subnet_ids : { for zone, subnet in aws_subnet.public : zone => subnet.id }
}

output "private_route_table_ids" {
  description = "IDs of the private subnets' route tables by zone."
  value       = { for zone, table in aws_route_table.private : zone => table.id }
}

output "ready" {
  description = "IDs to depend on: they are known once the public subnets can reach the internet, and the private ones have route tables and can reach S3."
  value = concat(
    aws_route.public[*].id,
    aws_vpc_endpoint.s3[*].id,
    [for association in aws_route_table_association.public : association.id],
    [for association in aws_route_table_association.private : association.id],
  )
}

output "own_private_subnet_ids" {
  description = "IDs of the private subnets that were created here, by zone."
  value       = { for zone, subnet in aws_subnet.private : zone => subnet.id }
}

output "own_public_subnet_ids" {
  description = "IDs of the public subnets that were created here, by zone."
  value       = { for zone, subnet in aws_subnet.public : zone => subnet.id }
}
