# The state bucket's name, encryption and retention.

variable "project" {
  description = "First part of the bucket's name; one bucket serves all environments of a project in a region."
  type        = string
  default     = "kvstore"
  nullable    = false

  validation {
    condition     = can(regex("^[a-z]([a-z0-9-]*[a-z0-9])?$", var.project)) && length(var.project) <= 17
    error_message = "A project is made of a-z, 0-9 and inner '-', starts with a letter, and has 17 characters at most here."
  }
}

variable "environment" {
  description = "The environment for the output backend. No resource depends on it."
  type        = string
  default     = "dev"
  nullable    = false
}

variable "region" {
  description = "The region that the bucket is in."
  type        = string
  default     = "us-east-1"
  nullable    = false
}

variable "account" {
  description = "The 12-digit ID of the only account in which the bucket may be created. If null, any account is allowed."
  type        = string
  default     = null

  validation {
    condition     = var.account == null || can(regex("^[0-9]{12}$", var.account))
    error_message = "account must have 12 digits."
  }
}

variable "kms_key_arn" {
  description = "ARN of a KMS key that encrypts the state. If null, S3 manages the key."
  type        = string
  default     = null
}

variable "old_version_days" {
  description = "Days for which overwritten states are kept."
  type        = number
  default     = 90
  nullable    = false

  validation {
    condition     = var.old_version_days >= 1
    error_message = "old_version_days must be at least 1."
  }
}

variable "deny_plain_http" {
  description = "Whether the bucket refuses requests without TLS. Disable this only for endpoints other than AWS."
  type        = bool
  default     = true
  nullable    = false
}

variable "s3_path_style" {
  description = "Whether to use path-style S3 URLs, for endpoints other than AWS."
  type        = bool
  default     = false
  nullable    = false
}
