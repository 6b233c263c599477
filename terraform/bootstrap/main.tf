# The state bucket. Create it once per account and region, and never destroy it.
#
# This configuration keeps its own state in a local file. If that is lost, import the bucket again.

provider "aws" {
  region              = var.region
  allowed_account_ids = var.account == null ? null : [var.account]
  s3_use_path_style   = var.s3_path_style

  # The provider knows only the regions that existed when it was released.
  skip_region_validation = true
}

data "aws_caller_identity" "current" {}

locals {
  account = var.account != null ? var.account : data.aws_caller_identity.current.account_id
  bucket  = "${var.project}-terraform-state-${local.account}-${var.region}"
}

resource "aws_s3_bucket" "state" {
  bucket = local.bucket

  tags = {
    Project   = var.project
    ManagedBy = "terraform"
    Region    = var.region
    Name      = local.bucket
  }

  lifecycle {
    # Without the state, every resource would have to be found and removed by hand.
    prevent_destroy = true
  }
}

# Versioning allows a damaged state to be restored.
resource "aws_s3_bucket_versioning" "state" {
  bucket = aws_s3_bucket.state.bucket

  versioning_configuration {
    status = "Enabled"
  }
}

resource "aws_s3_bucket_server_side_encryption_configuration" "state" {
  bucket = aws_s3_bucket.state.bucket

  rule {
    apply_server_side_encryption_by_default {
      sse_algorithm = var.kms_key_arn == null ? "AES256" : "aws:kms"
      # With a customer managed key, reading the state also needs permission to use that key.
      kms_master_key_id = var.kms_key_arn
    }
    bucket_key_enabled = var.kms_key_arn != null
  }
}

resource "aws_s3_bucket_public_access_block" "state" {
  bucket = aws_s3_bucket.state.bucket

  block_public_acls       = true
  ignore_public_acls      = true
  block_public_policy     = true
  restrict_public_buckets = true
}

# Allows access only from this account, and only over TLS.
resource "aws_s3_bucket_policy" "state" {
  for_each = toset(var.deny_plain_http ? ["state"] : [])

  bucket = aws_s3_bucket.state.bucket
  policy = jsonencode({
    Version = "2012-10-17"
    Statement = [{
      Sid       = "OnlyTls"
      Effect    = "Deny"
      Principal = "*"
      Action    = "s3:*"
      Resource  = [aws_s3_bucket.state.arn, "${aws_s3_bucket.state.arn}/*"]
      Condition = { Bool = { "aws:SecureTransport" = "false" } }
    }]
  })

  depends_on = [aws_s3_bucket_public_access_block.state]
}

resource "aws_s3_bucket_lifecycle_configuration" "state" {
  bucket = aws_s3_bucket.state.bucket

  rule {
    id     = "old-versions"
    status = "Enabled"

    filter {}

    noncurrent_version_expiration {
      noncurrent_days = var.old_version_days
    }

    abort_incomplete_multipart_upload {
      days_after_initiation = 1
    }
  }

  depends_on = [aws_s3_bucket_versioning.state]
}
