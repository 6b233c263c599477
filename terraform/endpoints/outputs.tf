# What instances wait for.

output "ready" {
  description = "Ids that exist once nodes can reach SSM and EC2."
  value       = [for endpoint in aws_vpc_endpoint.main : endpoint.id]
}
