# The recipient of the alerts, and the resources that the alarms watch.

variable "name" {
  description = "The cluster's name (project-environment)."
  type        = string
  nullable    = false
}

variable "tags" {
  description = "Tags of every resource."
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
  description = "The AWS partition, as it appears in ARNs."
  type        = string
  default     = "aws"
  nullable    = false
}

variable "recipient" {
  description = "An email address, or the ARN of an existing SNS topic."
  type        = string
  nullable    = false
}

variable "backups" {
  description = "Whether the nodes take backups."
  type        = bool
  nullable    = false
}

variable "hourly_backups" {
  description = "Whether the backups are taken every hour, and not every day."
  type        = bool
  default     = false
  nullable    = false
}

variable "nodes" {
  description = "Names of the nodes."
  type        = list(string)
  nullable    = false
}

variable "instance_ids" {
  description = "Instance IDs by node."
  type        = map(string)
  nullable    = false
}

variable "instance_types" {
  description = "Instance types by node."
  type        = map(string)
  nullable    = false
}

variable "listens" {
  description = "Whether there is a load balancer with a listener. Unlike their ARNs, this is known at plan time."
  type        = bool
  nullable    = false
}

variable "load_balancer" {
  description = "ARN suffix of the load balancer."
  type        = string
  default     = null
}

variable "certificate_arn" {
  description = "ARN of the load balancer's certificate."
  type        = string
  default     = null
}

variable "muted" {
  description = "Alarms that take no action, such as a1-ready."
  type        = set(string)
  default     = []
  nullable    = false
}

variable "prometheus" {
  description = "Whether Prometheus runs on the nodes."
  type        = bool
  default     = false
  nullable    = false
}
