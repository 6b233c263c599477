# The state is stored in the bucket that bootstrap/ creates. Pass its name to `terraform init`:
#
#   terraform -chdir=bootstrap output -raw backend > backend.hcl
#   terraform init -backend-config=backend.hcl
#
# A lock file next to the state excludes concurrent writers, so no DynamoDB table is needed.

terraform {
  backend "s3" {
    encrypt      = true
    use_lockfile = true
  }
}
