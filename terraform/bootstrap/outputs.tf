# The backend settings for `terraform init` in the root module.

output "bucket" {
  description = "Name of the state bucket."
  value       = aws_s3_bucket.state.bucket
}

output "backend" {
  description = "Contents of backend.hcl. Each environment needs its own state key."
  value       = <<-TEXT
    bucket = "${aws_s3_bucket.state.bucket}"
    key    = "${var.project}-${var.environment}/terraform.tfstate"
    region = "${var.region}"
    skip_region_validation = true
  TEXT
}
