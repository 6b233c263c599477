# The VPC to log, and the retention of its flow logs.

variable "name" {
  description = "The cluster's name (project-environment), which starts every resource name."
  type        = string
  nullable    = false
}

variable "tags" {
  description = "Tags for every resource. The module adds Name and kvstore:role."
  type        = map(string)
  nullable    = false
}

variable "region" {
  description = "The region, for example us-east-1."
  type        = string
  nullable    = false
}

variable "account" {
  description = "The 12-digit account ID."
  type        = string
  nullable    = false
}

variable "partition" {
  description = "The AWS partition: aws, aws-cn, aws-us-gov or aws-eusc."
  type        = string
  default     = "aws"
  nullable    = false
}

variable "vpc_id" {
  description = "ID of the VPC."
  type        = string
  nullable    = false
}

variable "flow_log_days" {
  description = "Days for which flow logs are kept. It must be a retention period that CloudWatch Logs supports."
  type        = number
  nullable    = false

  validation {
    condition = contains(
      [1, 3, 5, 7, 14, 30, 60, 90, 120, 150, 180, 365, 400, 545, 731, 1096, 1827, 2192, 2557, 2922, 3288, 3653],
      var.flow_log_days,
    )
    error_message = "flow_log_days is one of 1, 3, 5, 7, 14, 30, 60, 90, 120, 150, 180, 365, 400, 545, 731, 1096, 1827, 2192, 2557, 2922, 3288, 3653."
  }
}

variable "permissions_boundary" {
  description = "ARN of the permissions boundary for the IAM roles, if any."
  type        = string
  default     = null
}

variable "flow_log_role" {
  description = "Name of an existing role that writes flow logs. If null, a role is created."
  type        = string
  default     = null
}

variable "enabled" {
  description = "Whether there is a flow log."
  type        = bool
  default     = true
  nullable    = false
}
