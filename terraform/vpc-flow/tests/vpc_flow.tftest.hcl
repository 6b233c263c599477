# The flow log's traffic, destination and role.

mock_provider "aws" {
  mock_resource "aws_cloudwatch_log_group" {
    defaults = { arn = "arn:aws:logs:us-east-1:123456789012:log-group:kvstore-dev-lg-flow-logs" }
  }
  mock_resource "aws_iam_role" {
    defaults = { arn = "arn:aws:iam::123456789012:role/kvstore-dev-role-flow-logs-us-east-1" }
  }
}

variables {
  name          = "kvstore-dev"
  tags          = { "kvstore:cluster" = "kvstore-dev" }
  region        = "us-east-1"
  account       = "123456789012"
  vpc_id        = "vpc-1"
  flow_log_days = 30
}

run "everything_is_logged_by_the_minute" {
  assert {
    condition     = aws_flow_log.main[0].traffic_type == "ALL" && aws_flow_log.main[0].max_aggregation_interval == 60 && aws_cloudwatch_log_group.flow_logs[0].retention_in_days == 30
    error_message = "all traffic, a minute, 30 days"
  }
  assert {
    condition     = aws_flow_log.main[0].tags["Name"] == "kvstore-dev-fl-vpc" && output.log_group_name == "kvstore-dev-lg-flow-logs" && aws_iam_role.flow_logs[0].name == "kvstore-dev-role-flow-logs-us-east-1"
    error_message = "names follow the scheme"
  }
}

run "the_role_serves_this_account_only" {
  assert {
    condition = jsondecode(aws_iam_role.flow_logs[0].assume_role_policy).Statement[0].Condition == {
      StringEquals = { "aws:SourceAccount" = "123456789012" }
      ArnLike      = { "aws:SourceArn" = "arn:aws:ec2:us-east-1:123456789012:vpc-flow-log/*" }
    }
    error_message = "no other account's flow logs can use it"
  }
  assert {
    condition = aws_iam_role_policy.flow_logs[0].policy == join("", [
      "{\"Statement\":[{\"Action\":[\"logs:CreateLogStream\",\"logs:DescribeLogStreams\",\"logs:PutLogEvents\"],\"Effect\":\"Allow\",",
      "\"Resource\":[\"arn:aws:logs:us-east-1:123456789012:log-group:kvstore-dev-lg-flow-logs\",",
      "\"arn:aws:logs:us-east-1:123456789012:log-group:kvstore-dev-lg-flow-logs:*\"]},",
      "{\"Action\":[\"logs:DescribeLogGroups\"],\"Effect\":\"Allow\",\"Resource\":[\"arn:aws:logs:us-east-1:123456789012:log-group:*\"]}],",
      "\"Version\":\"2012-10-17\"}",
    ])
    error_message = "the policy is kvctl's own, byte for byte"
  }
}

run "days_that_the_cloud_does_not_know" {
  command = plan
  variables {
    flow_log_days = 31
  }
  expect_failures = [var.flow_log_days]
}
