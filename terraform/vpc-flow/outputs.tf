# The flow log and its log group.

output "flow_log_id" {
  description = "ID of the flow log."
  value       = one(aws_flow_log.main[*].id)
}

output "log_group_name" {
  description = "Name of the log group."
  value       = one(aws_cloudwatch_log_group.flow_logs[*].name)
}
