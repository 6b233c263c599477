# The resources that instances must wait for.

output "ready" {
  description = "IDs to depend on: they are known once nodes can reach SSM and EC2."
  value       = [for endpoint in aws_vpc_endpoint.main : endpoint.id]
}
