# Required versions. .terraform.lock.hcl pins the exact provider and its checksums.

terraform {
  # 1.11 has S3 state locking and write-only arguments.
  required_version = ">= 1.11.0"

  required_providers {
    aws = {
      source  = "hashicorp/aws"
      version = ">= 5.100.0, < 7.0.0"
    }
  }
}
