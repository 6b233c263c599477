# The nodes' scheduled jobs (jobs.sh): their settings and permissions, and the backup bucket.

locals {
  has_jobs       = var.backups || var.metrics || var.prometheus != null
  backup_bucket  = "${var.name}-backups-${var.account}-${var.region}"
  backup_arn     = "arn:${var.partition}:s3:::${local.backup_bucket}"
  backup_buckets = var.backups || var.keep_backup_bucket ? 1 : 0

  support_files = merge(
    { for name, sha256 in local.digests : name => { path = "${path.module}/${name}", sha256 = sha256 } if name != "jobs.sh" || local.has_jobs },
    var.backups && var.kvctl != null ? { kvctl = var.kvctl } : {},
    var.prometheus == null ? {} : {
      prometheus          = { path = var.prometheus.path, sha256 = var.prometheus.sha256 }
      "kvstore.rules.yml" = { path = var.prometheus.rules, sha256 = filesha256(var.prometheus.rules) }
    },
  )

  prometheus_settings = var.prometheus == null ? [] : [
    ["PROMETHEUS_SHA256", var.prometheus.sha256],
    ["RULES_SHA256", filesha256(var.prometheus.rules)],
    ["SERVERS", join(" ", slice(local.proposing, 0, min(2, length(local.proposing))))],
    ["TARGETS", join(" ", [for node in var.nodes : "${node.name}=${node.address}"])],
  ]

  job_settings = join("", concat(["#!/bin/bash\n"], [
    for setting in concat([
      ["CLUSTER", var.name],
      ["REGION", var.region],
      ["BUCKET", local.bucket],
      ["BACKUP_BUCKET", var.backups ? local.backup_bucket : ""],
      ["BACKUP_HOURLY", var.backups && var.hourly_backups ? "yes" : ""],
      ["KVCTL_SHA256", try(local.support_files.kvctl.sha256, "")],
      ["METRICS", var.metrics ? "yes" : ""],
    ], local.prometheus_settings) : "${setting[0]}='${replace(setting[1], "'", "'\\''")}'\n"
  ]))

  # The jobs change on running instances, so the digest in the tag kvstore:user-data does not cover these lines.
  job_lines = local.has_jobs ? "JOBS='${replace(local.job_settings, "'", "'\\''")}'\nJOBS_SHA256='${local.digests["jobs.sh"]}'\n" : ""
  user_data = { for name, script in local.scripts : name => "#!/bin/bash\n${local.job_lines}${trimprefix(script, "#!/bin/bash\n")}" }

  metrics_statements = [
    {
      Effect    = "Allow"
      Action    = ["cloudwatch:PutMetricData"]
      Resource  = ["*"]
      Condition = { StringEquals = { "cloudwatch:namespace" = "kvstore/${var.name}" } }
    },
    { Effect = "Allow", Action = ["ec2:DescribeImages", "ec2:DescribeInstances"], Resource = ["*"] },
    {
      Effect    = "Allow"
      Action    = ["ec2:StartInstances"]
      Resource  = ["arn:${var.partition}:ec2:${var.region}:${var.account}:instance/*"]
      Condition = { StringEquals = { "aws:ResourceTag/kvstore:cluster" = var.name } }
    },
    # To start an instance, EC2 needs a grant for the key of its volumes, which may be the account's default.
    {
      Effect    = "Allow"
      Action    = ["kms:CreateGrant"]
      Resource  = ["arn:${var.partition}:kms:${var.region}:*:key/*"]
      Condition = { Bool = { "kms:GrantIsForAWSResource" = "true" }, StringLike = { "kms:ViaService" = "ec2.*" } }
    },
  ]

  job_policies = {
    for name, statements in {
      # Nodes cannot delete, and versioning keeps what they overwrite. They read a backup to copy it to latest/.
      write-backups = [
        { Effect = "Allow", Action = ["s3:ListBucket", "s3:ListBucketMultipartUploads"], Resource = [local.backup_arn] },
        { Effect = "Allow", Action = ["s3:AbortMultipartUpload", "s3:PutObject"], Resource = ["${local.backup_arn}/*"] },
        { Effect = "Allow", Action = ["s3:GetObject", "s3:GetObjectTagging"], Resource = ["${local.backup_arn}/daily/*"] },
      ]
      publish-metrics = [for index, statement in local.metrics_statements : statement if index == 0 || var.start_retired]
    } : name => statements if(name == "write-backups" ? var.backups : var.metrics)
  }
}

resource "aws_s3_bucket" "backups" {
  count = local.backup_buckets

  bucket        = local.backup_bucket
  force_destroy = false

  tags = merge(var.tags, { Name = local.backup_bucket, "kvstore:role" = "backups" })
}

resource "aws_s3_bucket_versioning" "backups" {
  count = local.backup_buckets

  bucket = aws_s3_bucket.backups[0].bucket

  versioning_configuration {
    status = "Enabled"
  }
}

resource "aws_s3_bucket_server_side_encryption_configuration" "backups" {
  count = local.backup_buckets

  bucket = aws_s3_bucket.backups[0].bucket

  rule {
    apply_server_side_encryption_by_default {
      sse_algorithm = "AES256"
    }
  }
}

resource "aws_s3_bucket_public_access_block" "backups" {
  count = local.backup_buckets

  bucket = aws_s3_bucket.backups[0].bucket

  block_public_acls       = true
  ignore_public_acls      = true
  block_public_policy     = true
  restrict_public_buckets = true
}

resource "aws_s3_bucket_lifecycle_configuration" "backups" {
  count = local.backup_buckets

  bucket = aws_s3_bucket.backups[0].bucket

  rule {
    id     = "daily"
    status = "Enabled"

    filter {
      prefix = "daily/"
    }

    expiration {
      days = var.backup_days
    }
  }

  rule {
    id     = "old-versions"
    status = "Enabled"

    filter {
      prefix = ""
    }

    noncurrent_version_expiration {
      noncurrent_days = var.backup_days
    }

    abort_incomplete_multipart_upload {
      days_after_initiation = 2
    }
  }

  depends_on = [aws_s3_bucket_versioning.backups]
}
