# The AWS provider, with the credentials of the profile or else of the environment.
#
# Each resource lists all of its tags, so that they are the same under any root module.
# AWS_ENDPOINT_URL selects an endpoint other than AWS.

provider "aws" {
  region              = var.region
  profile             = var.profile
  allowed_account_ids = var.account == null ? null : [var.account]
  s3_use_path_style   = var.s3_path_style

  # The provider knows only the regions that existed when it was released.
  skip_region_validation = true

  # Only default tags reach a root volume at launch, which is when an organisation checks for the tags that it requires.
  # The provider adds the other tags afterwards, which the operator's policy allows only with the cluster's tag.
  default_tags {
    tags = local.tags
  }
}
