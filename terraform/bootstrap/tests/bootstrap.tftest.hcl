# The state bucket's access policy and retention.

mock_provider "aws" {
  mock_data "aws_caller_identity" {
    defaults = { account_id = "123456789012" }
  }
}

run "private_versioned_encrypted" {
  command = plan

  assert {
    condition     = output.bucket == "kvstore-terraform-state-123456789012-us-east-1"
    error_message = "its name holds account and region"
  }
  assert {
    condition     = aws_s3_bucket_versioning.state.versioning_configuration[0].status == "Enabled" && one(aws_s3_bucket_server_side_encryption_configuration.state.rule).apply_server_side_encryption_by_default[0].sse_algorithm == "AES256"
    error_message = "versions and encryption"
  }
  assert {
    condition = alltrue([
      for block in [aws_s3_bucket_public_access_block.state] :
      block.block_public_acls && block.ignore_public_acls && block.block_public_policy && block.restrict_public_buckets
    ])
    error_message = "nothing of it is ever public"
  }
  assert {
    condition     = aws_s3_bucket_lifecycle_configuration.state.rule[0].noncurrent_version_expiration[0].noncurrent_days == 90 && length(aws_s3_bucket_policy.state) == 1
    error_message = "old states go after 90 days, and nobody reads one in the clear"
  }
  assert {
    condition     = strcontains(output.backend, "key    = \"kvstore-dev/terraform.tfstate\"")
    error_message = "the backend's text is complete"
  }
}

run "a_key_of_ones_own" {
  command = plan
  variables {
    kms_key_arn = "arn:aws:kms:us-east-1:123456789012:key/1"
  }
  assert {
    condition     = one(aws_s3_bucket_server_side_encryption_configuration.state.rule).apply_server_side_encryption_by_default[0].kms_master_key_id == var.kms_key_arn
    error_message = "is used"
  }
}

run "an_account_that_is_none_is_refused" {
  command = plan
  variables {
    account = "me"
  }
  expect_failures = [var.account]
}
