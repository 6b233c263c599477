# One cluster for each environment, created through an assumed role.
#
# Replace OWNER below, and put kvnode for Linux into this directory. Then create the credentials of each node:
#
#   ./kvnode make-credentials --authority staging/authority --name a1 --host 10.0.0.11 --out staging/a1

terraform {
  required_providers {
    aws = { source = "hashicorp/aws" }
  }
}

variable "account" {
  description = "ID of the account for the clusters."
  type        = string
}

variable "certificate_arn" {
  description = "ARN of an ACM certificate for the load balancers."
  type        = string
}

provider "aws" {
  alias               = "deployer"
  region              = "us-east-1"
  allowed_account_ids = [var.account]

  assume_role {
    role_arn = "arn:aws:iam::${var.account}:role/deployer"
  }
}

# Something of your own that must exist before the clusters.
resource "aws_ebs_encryption_by_default" "account" {
  provider = aws.deployer
}

module "kv" {
  source     = "git::https://github.com/OWNER/kvstore.git//terraform/cluster?ref=v0.10.0"
  for_each   = toset(["staging", "prod"])
  providers  = { aws = aws.deployer }
  depends_on = [aws_ebs_encryption_by_default.account]

  environment     = each.key
  account         = var.account
  region          = "us-east-1"
  nat             = each.key == "prod" ? "per-zone" : "single"
  certificate_arn = var.certificate_arn
  artifact        = { path = "kvnode", sha256 = filesha256("kvnode") }

  zones = {
    us-east-1a = { private_cidr = "10.0.0.0/19", public_cidr = "10.0.96.0/19", nodes = { a1 = "10.0.0.11" } }
    us-east-1b = { private_cidr = "10.0.32.0/19", public_cidr = "10.0.128.0/19", nodes = { b1 = "10.0.32.11" } }
    us-east-1c = { private_cidr = "10.0.64.0/19", public_cidr = "10.0.160.0/19", nodes = { c1 = "10.0.64.11" } }
  }

  secrets = merge(
    {
      "ca.pem"         = "${each.key}/a1/ca.pem"
      "gossip-keyring" = "${each.key}/a1/gossip.key"
      "tokens"         = "${each.key}/a1/tokens"
    },
    { for node in ["a1", "b1", "c1"] : "nodes/${node}/certificate.pem" => "${each.key}/${node}/node.pem" },
    { for node in ["a1", "b1", "c1"] : "nodes/${node}/key.pem" => "${each.key}/${node}/node.key" },
  )
}

output "endpoints" {
  description = "The URL of each environment's cluster."
  value       = { for name, cluster in module.kv : name => "https://${cluster.load_balancer_dns_name}:8080" }
}
