# The alarms, and the resource that they watch.

variable "common" {
  description = "The cluster's name and tags, and the topic to notify."
  type        = object({ name = string, tags = map(string), topic_arn = string, muted = optional(set(string), []) })
}

variable "alarms" {
  description = "Entries of alarms.json, by name."
  type        = map(any)
}

variable "prefix" {
  description = "Prefix of each alarm's name, which identifies the node."
  type        = string
  default     = ""
}

variable "namespace" {
  description = "CloudWatch namespace of the metrics."
  type        = string
}

variable "dimensions" {
  description = "Dimensions that identify the watched resource."
  type        = map(string)
  default     = null
}

variable "actions" {
  description = "ARNs of further actions, by the alarm's name."
  type        = map(list(string))
  default     = {}
}
