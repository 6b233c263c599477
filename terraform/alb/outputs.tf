# The load balancer's address, and the target group for the nodes.

output "load_balancer_arn" {
  description = "ARN of the load balancer."
  value       = aws_lb.main.arn
}

output "load_balancer_arn_suffix" {
  description = "The load balancer's dimension in CloudWatch."
  value       = aws_lb.main.arn_suffix
}

output "certificate_arn" {
  description = "ARN of the listener's certificate; null without one."
  # The variable comes first: in a plan's references, one that follows a resource looks like that resource's index.
  value = var.certificate_arn != null ? var.certificate_arn : try(values(aws_acm_certificate.lb)[0].arn, null)
}

output "dns_name" {
  description = "Host name of the load balancer."
  value       = aws_lb.main.dns_name
}

output "listener_arn" {
  description = "ARN of the listener; null without a certificate."
  value       = one([for listener in aws_lb_listener.main : listener.arn])
}

output "target_group_arn" {
  description = "ARN of the target group."
  value       = aws_lb_target_group.nodes.arn
  # The load balancer checks a target's health only once a rule refers to its group.
  depends_on = [aws_lb_listener_rule.main]
}
