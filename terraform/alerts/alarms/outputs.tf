# What the alarms do when they fire.

output "actions" {
  description = "ARNs of each alarm's actions."
  value       = { for name, alarm in aws_cloudwatch_metric_alarm.main : name => alarm.alarm_actions }
}
