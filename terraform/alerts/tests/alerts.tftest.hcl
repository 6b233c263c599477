# The alarms' recipient and EC2 actions. kvctl's tests compare every alarm with those of the SDK engine.

mock_provider "aws" {}

variables {
  name           = "kvstore-dev"
  tags           = {}
  region         = "us-east-1"
  account        = "123456789012"
  recipient      = "arn:aws:sns:us-east-1:123456789012:pager"
  backups        = false
  listens        = false
  nodes          = ["a1", "a2"]
  instance_ids   = { a1 = "i-1", a2 = "i-2" }
  instance_types = { a1 = "m6i.large", a2 = "m6id.large" }
}

run "existing_topic_and_instance_storage" {
  command = plan
  assert {
    condition     = length(aws_sns_topic.alerts) == 0 && module.instance["a2"].actions.recover == toset([var.recipient])
    error_message = "an instance with its own storage only notifies the given topic"
  }
  assert {
    condition     = contains(module.instance["a1"].actions.recover, "arn:aws:automate:us-east-1:ec2:recover")
    error_message = "other instances are recovered"
  }
}

run "overdue_alarm_follows_the_schedule" {
  command = plan
  variables {
    backups        = true
    hourly_backups = true
  }
  assert {
    condition     = local.alarms.backup.threshold == 3 && strcontains(local.alarms.backup.description, " 3 hours")
    error_message = "an hourly backup is overdue after three hours"
  }
}
