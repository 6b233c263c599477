# The endpoints' subnets, and the security group that may use them.

variable "name" {
  description = "The cluster's name (project-environment)."
  type        = string
  nullable    = false
}

variable "tags" {
  description = "Tags for every resource."
  type        = map(string)
  nullable    = false
}

variable "region" {
  description = "The region."
  type        = string
  nullable    = false
}

variable "enabled" {
  description = "Whether to create the endpoints."
  type        = bool
  nullable    = false
}

variable "kms" {
  description = "Whether the nodes also need KMS, for encrypted sessions."
  type        = bool
  default     = false
  nullable    = false
}

variable "metrics" {
  description = "Whether the nodes publish metrics to CloudWatch."
  type        = bool
  default     = false
  nullable    = false
}

variable "vpc_id" {
  description = "ID of the VPC."
  type        = string
  nullable    = false
}

variable "subnet_ids" {
  description = "IDs of the subnets for the endpoints, by zone."
  type        = map(string)
  nullable    = false
}

variable "nodes_group_id" {
  description = "ID of the nodes' security group."
  type        = string
  nullable    = false
}

variable "ready" {
  description = "IDs of resources that must exist before an endpoint is created."
  type        = list(string)
  default     = []
  nullable    = false
}
