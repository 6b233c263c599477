# Gateways and their addresses by zone.

output "nat_gateway_ids" {
  description = "IDs of the NAT gateways by zone."
  value       = { for zone, gateway in aws_nat_gateway.main : zone => gateway.id }
}

output "public_addresses" {
  description = "Public IP address of each zone's NAT gateway."
  value       = { for zone, address in aws_eip.main : zone => address.public_ip }
}

output "ready" {
  description = "IDs to depend on: they are known once the private subnets can reach the internet."
  value       = [for route in aws_route.private : route.id]
}
