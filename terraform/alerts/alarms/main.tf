# The alarms that watch one resource.

resource "aws_cloudwatch_metric_alarm" "main" {
  for_each = var.alarms

  alarm_name          = "${var.common.name}-alarm-${var.prefix}${each.key}"
  alarm_description   = each.value.description
  namespace           = var.namespace
  metric_name         = each.value.metric
  dimensions          = var.dimensions
  statistic           = each.value.statistic
  comparison_operator = each.value.comparison
  threshold           = each.value.threshold
  period              = each.value.period_seconds
  evaluation_periods  = each.value.periods
  treat_missing_data  = each.value.missing_data
  alarm_actions       = concat([var.common.topic_arn], lookup(var.actions, each.key, []))
  ok_actions          = [var.common.topic_arn]
  actions_enabled     = !contains(var.common.muted, "${var.prefix}${each.key}")

  tags = merge(var.common.tags, {
    Name           = "${var.common.name}-alarm-${var.prefix}${each.key}"
    "kvstore:role" = "${var.prefix}${each.key}"
  })
}
