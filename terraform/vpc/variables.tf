# What the network is made of. Checked as a whole by the root module; here only types.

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

variable "vpc_cidr" {
  description = "Addresses of the network, for example 10.0.0.0/16."
  type        = string
  nullable    = false

  validation {
    condition     = can(cidrhost(var.vpc_cidr, 0)) && try(cidrsubnet(var.vpc_cidr, 0, 0) == var.vpc_cidr, false)
    error_message = "vpc_cidr is a block of IPv4 addresses without host bits, for example 10.0.0.0/16."
  }
}

variable "zones" {
  description = "Availability zones by name, each with the addresses of its two subnets."
  type = map(object({
    private_cidr = string
    public_cidr  = string
  }))
  nullable = false

  validation {
    condition     = length(var.zones) > 0
    error_message = "There is one zone at least."
  }
}

variable "routes" {
  description = "Ways to networks of others. Checked by the root module."
  type = list(object({
    destination = string
    target      = string
  }))
  default  = []
  nullable = false
}

variable "vpc_id" {
  description = "Id of an existing VPC; null: one is created."
  type        = string
  default     = null
}

variable "private_subnet_ids" {
  description = "Ids of the existing subnets for nodes, by zone."
  type        = map(string)
  default     = {}
  nullable    = false
}

variable "public_subnet_ids" {
  description = "Ids of the existing subnets for the load balancer, by zone."
  type        = map(string)
  default     = {}
  nullable    = false
}

variable "internet_gateway" {
  description = "Whether the public subnets reach the internet."
  type        = bool
  default     = true
  nullable    = false
}
