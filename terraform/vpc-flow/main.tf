# VPC flow logs of accepted and rejected traffic, aggregated per minute.
#
# The role can be assumed only for this account's flow logs, which prevents the confused deputy problem.

locals {
  log_group  = "${var.name}-lg-flow-logs"
  log_prefix = "arn:${var.partition}:logs:${var.region}:${var.account}:log-group"
}

resource "aws_cloudwatch_log_group" "flow_logs" {
  count = var.enabled ? 1 : 0

  name              = local.log_group
  retention_in_days = var.flow_log_days

  tags = merge(var.tags, { Name = local.log_group, "kvstore:role" = "flow-logs" })
}

resource "aws_iam_role" "flow_logs" {
  count = var.enabled && var.flow_log_role == null ? 1 : 0

  # Role names are shared by all regions, so the name includes the region.
  name                 = "${var.name}-role-flow-logs-${var.region}"
  permissions_boundary = var.permissions_boundary
  assume_role_policy = jsonencode({
    Version = "2012-10-17"
    Statement = [{
      Effect    = "Allow"
      Action    = "sts:AssumeRole"
      Principal = { Service = "vpc-flow-logs.amazonaws.com" }
      Condition = {
        StringEquals = { "aws:SourceAccount" = var.account }
        ArnLike      = { "aws:SourceArn" = "arn:${var.partition}:ec2:${var.region}:${var.account}:vpc-flow-log/*" }
      }
    }]
  })

  tags = merge(var.tags, { Name = "${var.name}-role-flow-logs-${var.region}", "kvstore:role" = "flow-logs" })
}

resource "aws_iam_role_policy" "flow_logs" {
  count = var.enabled && var.flow_log_role == null ? 1 : 0

  name = "write-flow-logs"
  role = aws_iam_role.flow_logs[0].name
  policy = jsonencode({
    Version = "2012-10-17"
    Statement = [
      {
        Effect   = "Allow"
        Action   = ["logs:CreateLogStream", "logs:DescribeLogStreams", "logs:PutLogEvents"]
        Resource = ["${local.log_prefix}:${local.log_group}", "${local.log_prefix}:${local.log_group}:*"]
      },
      # The service lists groups before it writes.
      { Effect = "Allow", Action = ["logs:DescribeLogGroups"], Resource = ["${local.log_prefix}:*"] },
    ]
  })
}

data "aws_iam_role" "existing" {
  count = var.flow_log_role == null ? 0 : 1

  name = var.flow_log_role
}

resource "aws_flow_log" "main" {
  count = var.enabled ? 1 : 0

  vpc_id                   = var.vpc_id
  traffic_type             = "ALL"
  log_destination_type     = "cloud-watch-logs"
  log_destination          = aws_cloudwatch_log_group.flow_logs[0].arn
  iam_role_arn             = var.flow_log_role != null ? data.aws_iam_role.existing[0].arn : aws_iam_role.flow_logs[0].arn
  max_aggregation_interval = 60

  tags = merge(var.tags, { Name = "${var.name}-fl-vpc", "kvstore:role" = "flow-logs" })

  # A flow log that is created before its role may write stays broken.
  depends_on = [aws_iam_role_policy.flow_logs]
}
