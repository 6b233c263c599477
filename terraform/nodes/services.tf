# What instances need at boot: a least-privilege role, the kvnode binary and their secrets.

locals {
  # Bucket names are global, and role names are shared by all regions.
  bucket       = "${var.name}-artifacts-${var.account}-${var.region}"
  artifact_key = var.artifact == null ? "" : "kvnode/${var.artifact.sha256}/kvnode"
  parameters   = "arn:${var.partition}:ssm:${var.region}:${var.account}:parameter/${var.name}"

  # Public values are not encrypted.
  public = [for path in keys(var.secrets) : path if path == "ca.pem" || endswith(path, "/certificate.pem")]

  # The SSM agent decrypts the data key of a session, which the operator's plugin generates.
  session_policies = {
    for key in compact([var.session_kms_key]) : "decrypt-sessions" => [{ Effect = "Allow", Action = ["kms:Decrypt"], Resource = [key] }]
  }

  # An address is unique only within a VPC, so an instance elsewhere with this role could pass for a node.
  vpc_policies = {
    for name in(var.keys_only_in_vpc ? ["keys-only-in-vpc"] : []) : name => [{
      Effect    = "Deny"
      Action    = ["ssm:GetParameter", "ssm:GetParameters"]
      Resource  = ["${local.parameters}/nodes/*/key.pem"]
      Condition = { StringNotEquals = { "aws:Ec2InstanceSourceVpc" = var.vpc_id } }
    }]
  }

  policies = {
    # A node reads its volume's history and marks the volume as formatted; it cannot mark one as unformatted.
    # The Null condition forbids a DeleteTags call without keys, which would delete every tag.
    format-volume = [
      {
        Effect   = "Allow"
        Action   = ["ec2:DescribeVolumes"]
        Resource = ["*"]
      },
      {
        Effect   = "Allow"
        Action   = ["ec2:DeleteTags"]
        Resource = ["arn:${var.partition}:ec2:${var.region}:${var.account}:volume/*"]
        Condition = {
          StringEquals                = { "aws:ResourceTag/kvstore:cluster" = var.name }
          "ForAllValues:StringEquals" = { "aws:TagKeys" = "kvstore:format" }
          Null                        = { "aws:TagKeys" = "false" }
        }
      },
    ]
    # All artifacts, because an instance that was launched with an older one may download it again.
    read-artifacts = [{
      Effect   = "Allow"
      Action   = ["s3:GetObject"]
      Resource = ["arn:${var.partition}:s3:::${local.bucket}/kvnode/*"]
    }]
    # A node can read only its own key: the private address that EC2 puts into the instance's credentials must match the
    # tag of the parameter.
    read-secrets = [
      {
        Effect   = "Allow"
        Action   = ["ssm:GetParameter", "ssm:GetParameters"]
        Resource = [for path in ["ca.pem", "gossip-keyring", "nodes/*/certificate.pem", "tokens*"] : "${local.parameters}/${path}"]
      },
      {
        Effect    = "Allow"
        Action    = ["ssm:GetParameter", "ssm:GetParameters"]
        Resource  = ["${local.parameters}/nodes/*/key.pem"]
        Condition = { StringEquals = { "aws:ResourceTag/kvstore:address" = "$${aws:Ec2InstanceSourcePrivateIPv4}" } }
      },
    ]
    # The actions that the SSM agent needs. The AWS managed policy would also let every node read every parameter in the
    # account.
    take-commands = [{
      Effect = "Allow"
      Action = [
        "ec2messages:AcknowledgeMessage",
        "ec2messages:DeleteMessage",
        "ec2messages:FailMessage",
        "ec2messages:GetEndpoint",
        "ec2messages:GetMessages",
        "ec2messages:SendReply",
        "ssm:DescribeAssociation",
        "ssm:DescribeDocument",
        "ssm:GetDocument",
        "ssm:ListAssociations",
        "ssm:ListInstanceAssociations",
        "ssm:UpdateAssociationStatus",
        "ssm:UpdateInstanceAssociationStatus",
        "ssm:UpdateInstanceInformation",
        "ssmmessages:CreateControlChannel",
        "ssmmessages:CreateDataChannel",
        "ssmmessages:OpenControlChannel",
        "ssmmessages:OpenDataChannel",
      ]
      Resource = ["*"]
    }]
  }
}

resource "aws_iam_role" "nodes" {
  count = var.instance_profile == null ? 1 : 0

  name                 = "${var.name}-role-nodes-${var.region}"
  permissions_boundary = var.permissions_boundary
  assume_role_policy = jsonencode({
    Version = "2012-10-17"
    Statement = [{
      Effect    = "Allow"
      Action    = "sts:AssumeRole"
      Principal = { Service = var.partition == "aws-cn" ? "ec2.amazonaws.com.cn" : "ec2.amazonaws.com" }
    }]
  })

  tags = merge(var.tags, { Name = "${var.name}-role-nodes-${var.region}", "kvstore:role" = "nodes" })

  lifecycle {
    # Only a change of name replaces it, so the names never collide. Instances switch before the old one is deleted.
    create_before_destroy = true
  }
}

resource "aws_iam_role_policy" "nodes" {
  for_each = { for name, statements in merge(local.policies, local.job_policies, local.session_policies, local.vpc_policies) : name => statements if var.instance_profile == null }

  name   = each.key
  role   = aws_iam_role.nodes[0].name
  policy = jsonencode({ Version = "2012-10-17", Statement = each.value })
}

resource "aws_iam_role_policy_attachment" "extra" {
  for_each = var.node_policies

  role       = aws_iam_role.nodes[0].name
  policy_arn = each.key
}

resource "aws_iam_instance_profile" "nodes" {
  count = var.instance_profile == null ? 1 : 0

  name = "${var.name}-profile-nodes-${var.region}"
  role = aws_iam_role.nodes[0].name

  tags = merge(var.tags, { Name = "${var.name}-profile-nodes-${var.region}", "kvstore:role" = "nodes" })

  lifecycle {
    # Only a change of name replaces it, so the names never collide. Instances switch before the old one is deleted.
    create_before_destroy = true
  }
}

resource "aws_s3_bucket" "artifacts" {
  bucket = local.bucket
  # Operators may store backups here, so a destroy deletes only the objects below.
  force_destroy = false

  tags = merge(var.tags, { Name = local.bucket, "kvstore:role" = "artifacts" }, var.metrics ? { "kvstore:alerts" = "used" } : {})
}

resource "aws_s3_bucket_versioning" "artifacts" {
  bucket = aws_s3_bucket.artifacts.bucket

  versioning_configuration {
    status = "Enabled"
  }
}

resource "aws_s3_bucket_server_side_encryption_configuration" "artifacts" {
  bucket = aws_s3_bucket.artifacts.bucket

  rule {
    apply_server_side_encryption_by_default {
      sse_algorithm = "AES256"
    }
  }
}

resource "aws_s3_bucket_public_access_block" "artifacts" {
  bucket = aws_s3_bucket.artifacts.bucket

  block_public_acls       = true
  ignore_public_acls      = true
  block_public_policy     = true
  restrict_public_buckets = true
}

resource "aws_s3_object" "artifact" {
  for_each = var.artifact == null ? {} : { (local.artifact_key) = var.artifact }

  bucket = aws_s3_bucket.artifacts.bucket
  key    = each.key
  source = each.value.path
  # kvctl identifies the object by this digest, because S3's own checksum uses another algorithm.
  metadata = { sha256 = each.value.sha256 }

  # Neither engine tags objects.
  override_provider {
    default_tags {
      tags = {}
    }
  }

  # Upload only after the bucket's protections are in place.
  depends_on = [
    aws_s3_bucket_versioning.artifacts,
    aws_s3_bucket_server_side_encryption_configuration.artifacts,
    aws_s3_bucket_public_access_block.artifacts,
  ]

  lifecycle {
    # Upload the new binary before deleting the old one.
    create_before_destroy = true

    precondition {
      condition     = filesha256(each.value.path) == each.value.sha256
      error_message = "${each.value.path} does not have the checksum ${each.value.sha256}."
    }
  }
}

# The boot script, and the script and binary of the scheduled jobs.
resource "aws_s3_object" "support" {
  for_each = var.artifact == null ? {} : { for name, one in local.support_files : "kvnode/${one.sha256}/${name}" => one }

  bucket   = aws_s3_bucket.artifacts.bucket
  key      = each.key
  source   = each.value.path
  metadata = { sha256 = each.value.sha256 }

  override_provider {
    default_tags {
      tags = {}
    }
  }

  depends_on = [
    aws_s3_bucket_versioning.artifacts,
    aws_s3_bucket_server_side_encryption_configuration.artifacts,
    aws_s3_bucket_public_access_block.artifacts,
  ]

  lifecycle {
    create_before_destroy = true

    precondition {
      condition     = filesha256(each.value.path) == each.value.sha256
      error_message = "${each.value.path} does not have the checksum ${each.value.sha256}."
    }
  }
}

# Values are write-only, so neither the state nor the plan holds them. Terraform writes one when its version changes, so
# that is derived from the file: 48 bits of its digest, which a JSON number holds exactly.
resource "aws_ssm_parameter" "secret" {
  for_each = var.secrets

  name             = "/${var.name}/${each.key}"
  type             = contains(local.public, each.key) ? "String" : "SecureString"
  value_wo         = file(each.value)
  value_wo_version = parseint(substr(sha256("${var.secrets_version} ${filesha256(each.value)}"), 0, 12), 16)

  tags = merge(
    var.tags,
    { Name = "/${var.name}/${each.key}", "kvstore:role" = each.key },
    [for node in var.nodes : { "kvstore:address" = node.address } if each.key == "nodes/${node.name}/key.pem"]...
  )
}
