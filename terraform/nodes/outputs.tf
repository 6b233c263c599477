# The instances and volumes by node, and the buckets.

output "instance_ids" {
  description = "IDs of the instances by node."
  value       = { for name, instance in aws_instance.node : name => instance.id }
}

output "instance_types" {
  description = "Type that each node's instance was launched with."
  value       = { for name, instance in aws_instance.node : name => instance.instance_type }
}

output "addresses" {
  description = "Private addresses by node."
  value       = { for name, instance in aws_instance.node : name => instance.private_ip }
}

output "volume_ids" {
  description = "IDs of the data volumes by node."
  value       = { for name, volume in aws_ebs_volume.data : name => volume.id }
}

output "artifact_bucket" {
  description = "Name of the bucket that holds the kvnode binary."
  value       = aws_s3_bucket.artifacts.bucket
}

output "user_data" {
  description = "User data of each node. It contains no secrets."
  value       = local.user_data
}

output "backup_bucket" {
  description = "Name of the bucket that the nodes back up to; null without one."
  value       = one(aws_s3_bucket.backups[*].bucket)
}

output "jobs_command" {
  description = "Input for `aws ssm send-command --cli-input-json`, which applies backups and alerts to running instances."
  value = jsonencode({
    DocumentName = "AWS-RunShellScript"
    Targets      = [{ Key = "tag:kvstore:cluster", Values = [var.name] }]
    MaxErrors    = "100%"
    Parameters   = { commands = ["${local.job_settings}${file("${path.module}/jobs.sh")}"] }
  })
  # It holds no secret, but would fill the screen after every apply.
  sensitive = true
}

output "prerequisites" {
  description = "IDs of the role and the backup bucket, which resources that are billed by the hour wait for."
  value       = local.prerequisites
}
