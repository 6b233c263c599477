# The subnet of each NAT gateway, and the route tables that use it.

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

variable "internet_gateway_id" {
  description = "ID of the internet gateway, which must already be attached to the VPC."
  type        = string
  nullable    = false
}

variable "zones" {
  description = "Availability zones by name, each with its public subnet and its private subnet's route table."
  type = map(object({
    public_subnet_id       = string
    private_route_table_id = string
  }))
  nullable = false
}

variable "single_zone" {
  description = "The zone whose NAT gateway all zones share. If null, each zone has its own."
  type        = string
  default     = null
}

variable "ready" {
  description = "IDs of resources that must exist before an Elastic IP is allocated."
  type        = list(string)
  default     = []
  nullable    = false
}
