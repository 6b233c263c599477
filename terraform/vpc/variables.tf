# Inputs of the VPC. The root module validates them together.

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

variable "vpc_cidr" {
  description = "CIDR block of the VPC, for example 10.0.0.0/16."
  type        = string
  nullable    = false

  validation {
    condition     = can(cidrhost(var.vpc_cidr, 0)) && try(cidrsubnet(var.vpc_cidr, 0, 0) == var.vpc_cidr, false)
    error_message = "vpc_cidr must be an IPv4 CIDR block without host bits, for example 10.0.0.0/16."
  }
}

variable "zones" {
  description = "Availability zones by name, each with the CIDR blocks of its two subnets."
  type = map(object({
    private_cidr = string
    public_cidr  = string
  }))
  nullable = false

  validation {
    condition     = length(var.zones) > 0
    error_message = "At least one zone is required."
  }
}

variable "routes" {
  description = "Routes to connected networks. The root module validates them."
  type = list(object({
    destination = string
    target      = string
  }))
  default  = []
  nullable = false
}

variable "vpc_id" {
  description = "ID of an existing VPC. If null, a VPC is created."
  type        = string
  default     = null
}

variable "private_subnet_ids" {
  description = "IDs of the existing subnets for nodes, by zone."
  type        = map(string)
  default     = {}
  nullable    = false
}

variable "public_subnet_ids" {
  description = "IDs of the existing subnets for the load balancer, by zone."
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
