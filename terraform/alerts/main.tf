# CloudWatch alarms and their SNS topic. kvctl's SDK engine reads the same alarms.json.
#
# Each kind of watched resource has its own call, because `kvctl compare engines` cannot follow an id through locals.

locals {
  # The definition of the alarm "backup" is that for daily backups.
  definitions = jsondecode(file("${path.module}/alarms.json"))
  alarms = merge(local.definitions, {
    backup = merge(local.definitions.backup, {
      threshold   = var.hourly_backups ? 3 : 26
      description = replace(local.definitions.backup.description, "26 hours", var.hourly_backups ? "3 hours" : "26 hours")
    })
  })

  is_email   = !startswith(var.recipient, "arn:")
  topic_arn  = local.is_email ? "arn:${var.partition}:sns:${var.region}:${var.account}:${var.name}-alerts" : var.recipient
  ec2_action = "arn:${var.partition}:automate:${var.region}:ec2"

  # CloudWatch refuses the recover action for most types with instance storage.
  recoverable = { for node, type in var.instance_types : node => can(regex("^[acmrt][0-9][^d.]*\\.", type)) && !strcontains(type, "metal") }

  common = { name = var.name, tags = var.tags, topic_arn = local.topic_arn, muted = var.muted }
}

resource "aws_sns_topic" "alerts" {
  # checkov:skip=CKV_AWS_26:CloudWatch cannot publish under the AWS managed key, and alarms hold no data of the store.
  count = local.is_email ? 1 : 0

  name = "${var.name}-alerts"

  tags = merge(var.tags, { Name = "${var.name}-alerts", "kvstore:role" = "alerts", "kvstore:email" = var.recipient })
}

resource "aws_sns_topic_subscription" "email" {
  count = local.is_email ? 1 : 0

  topic_arn = aws_sns_topic.alerts[0].arn
  protocol  = "email"
  endpoint  = var.recipient
}

module "cluster" {
  source = "./alarms"

  common     = local.common
  alarms     = { for name, alarm in local.alarms : name => alarm if alarm.scope == "cluster" || (alarm.scope == "backup" && var.backups) || (alarm.scope == "prometheus" && var.prometheus) }
  namespace  = "kvstore/${var.name}"
  depends_on = [aws_sns_topic.alerts]
}

module "node" {
  source   = "./alarms"
  for_each = toset(var.nodes)

  common     = local.common
  prefix     = "${each.key}-"
  alarms     = { for name, alarm in local.alarms : name => alarm if alarm.scope == "node" }
  namespace  = "kvstore/${var.name}"
  dimensions = { Node = each.key }
  depends_on = [aws_sns_topic.alerts]
}

module "instance" {
  source   = "./alarms"
  for_each = toset(var.nodes)

  common     = local.common
  prefix     = "${each.key}-"
  alarms     = { for name, alarm in local.alarms : name => alarm if alarm.scope == "instance" }
  namespace  = "AWS/EC2"
  dimensions = { InstanceId = var.instance_ids[each.key] }
  actions = {
    reboot  = ["${local.ec2_action}:reboot"]
    recover = local.recoverable[each.key] ? ["${local.ec2_action}:recover"] : []
  }
  depends_on = [aws_sns_topic.alerts]
}

module "load_balancer" {
  source = "./alarms"

  common     = local.common
  alarms     = { for name, alarm in local.alarms : name => alarm if alarm.scope == "load_balancer" && var.listens }
  namespace  = "AWS/ApplicationELB"
  dimensions = { LoadBalancer = var.load_balancer }
  depends_on = [aws_sns_topic.alerts]
}

module "certificate" {
  source = "./alarms"

  common     = local.common
  alarms     = { for name, alarm in local.alarms : name => alarm if alarm.scope == "certificate" && var.listens }
  namespace  = "AWS/CertificateManager"
  dimensions = { CertificateArn = var.certificate_arn }
  depends_on = [aws_sns_topic.alerts]
}
