# In the root module, some variables configure the provider. Here the caller does, so they are checked against it.

data "aws_caller_identity" "provider" {
  lifecycle {
    # Under depends_on, Terraform may read the account only while it applies. The buckets' names would then be unknown in
    # the plan, which would replace them.
    precondition {
      condition     = var.account != null
      error_message = "Set account to the ID of the account that the provider works in."
    }

    precondition {
      condition     = var.profile == null && !var.s3_path_style
      error_message = "This module uses your provider. Set profile and s3_use_path_style there."
    }

    postcondition {
      condition     = self.account_id == var.account
      error_message = "The provider works in account ${self.account_id}. Change account, or pass another provider."
    }
  }
}

# Unlike `aws_region`, this also works in a region that is newer than the provider.
data "aws_service" "provider" {
  service_id = "ec2"

  lifecycle {
    postcondition {
      condition     = self.region == var.region
      error_message = "The provider does not work in ${var.region}. Change region, or pass another provider."
    }
  }
}
