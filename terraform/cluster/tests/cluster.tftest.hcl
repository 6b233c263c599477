# The module's variables must agree with the caller's provider.

mock_provider "aws" {
  mock_data "aws_caller_identity" {
    defaults = { account_id = "123456789012" }
  }
  mock_data "aws_service" {
    defaults = { region = "us-east-1" }
  }
}

variables {
  account = "123456789012"
  zones   = { us-east-1a = { private_cidr = "10.0.0.0/19", public_cidr = "10.0.96.0/19" } }
}

run "a_matching_provider" {
  command = plan

  assert {
    condition     = output.artifact_bucket == "kvstore-dev-artifacts-123456789012-us-east-1"
    error_message = "the module has the root's resources and outputs"
  }
}

run "no_account" {
  command = plan

  variables {
    account = null
  }

  expect_failures = [data.aws_caller_identity.provider]
}

run "another_account" {
  command = plan

  variables {
    account = "210987654321"
  }

  expect_failures = [data.aws_caller_identity.provider]
}

run "a_profile" {
  command = plan

  variables {
    profile = "prod"
  }

  expect_failures = [data.aws_caller_identity.provider]
}

run "another_region" {
  command = plan

  variables {
    region = "eu-west-1"
    zones  = { eu-west-1a = { private_cidr = "10.0.0.0/19", public_cidr = "10.0.96.0/19" } }
  }

  expect_failures = [data.aws_service.provider]
}
