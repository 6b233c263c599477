# Whose packets are logged and for how long that is kept.

variable "name" {
  description = "The cluster: project-environment. Every name starts with it."
  type        = string
  nullable    = false
}

variable "tags" {
  description = "Tags of everything. Name and kvstore:role are added to each resource's own."
  type        = map(string)
  nullable    = false
}

variable "region" {
  description = "The region, for example us-east-1."
  type        = string
  nullable    = false
}

variable "account" {
  description = "The account's 12 digits."
  type        = string
  nullable    = false
}

variable "partition" {
  description = "The part of the cloud's world that ARNs name: aws, aws-cn, aws-us-gov or aws-eusc."
  type        = string
  default     = "aws"
  nullable    = false
}

variable "vpc_id" {
  description = "Id of the network."
  type        = string
  nullable    = false
}

variable "flow_log_days" {
  description = "Days for which flow logs are kept; the cloud knows no others than those it lists."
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
  description = "ARN of the policy that bounds the roles; null: none."
  type        = string
  default     = null
}

variable "flow_log_role" {
  description = "Name of an existing role that writes flow logs; null: one is created."
  type        = string
  default     = null
}

variable "enabled" {
  description = "Whether there is a flow log."
  type        = bool
  default     = true
  nullable    = false
}
