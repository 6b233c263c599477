# Inputs of the security group rules. The root module validates addresses and ports.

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

variable "vpc_id" {
  description = "ID of the VPC."
  type        = string
  nullable    = false
}

variable "vpc_cidr" {
  description = "CIDR block of the VPC."
  type        = string
  nullable    = false
}

variable "ports" {
  description = "Ports of every node: api and peer (TCP), and gossip (UDP)."
  type = object({
    api    = number
    peer   = number
    gossip = number
  })
  nullable = false
}

variable "client_cidrs" {
  description = "CIDR blocks that may connect to the load balancer."
  type        = list(string)
  nullable    = false
}

variable "rules" {
  description = "Rules in addition to those of the reference network."
  type = list(object({
    group       = string
    direction   = string
    protocol    = string
    ports       = string
    peer        = string
    description = string
  }))
  default  = []
  nullable = false

  validation {
    condition = alltrue([
      for rule in var.rules :
      contains(["nodes", "lb", "monitoring"], rule.group) && contains(["in", "out"], rule.direction) &&
      contains(["tcp", "udp", "icmp"], rule.protocol) &&
      can(regex(rule.protocol == "icmp" ? "^([0-9]{1,3}(/[0-9]{1,3})?)?$" : "^[0-9]{1,5}(-[0-9]{1,5})?$", rule.ports))
    ])
    error_message = "A rule names a group (nodes, lb, monitoring), a direction (in, out), a protocol (tcp, udp, icmp) and ports (9200 or 9200-9300; of icmp a type, 8, or type and code, 3/4)."
  }
}

variable "client_port" {
  description = "The load balancer's TCP port. If null, it is the nodes' API port."
  type        = number
  default     = null
}

variable "existing_vpc" {
  description = "Whether the VPC already exists. If so, no rule admits its whole CIDR block, and its default security group is not modified."
  type        = bool
  default     = false
  nullable    = false
}

variable "direct_client_cidrs" {
  description = "CIDR blocks that may connect to the nodes directly."
  type        = list(string)
  default     = []
  nullable    = false
}

variable "prometheus" {
  description = "Whether Prometheus runs on the nodes."
  type        = bool
  default     = false
  nullable    = false
}
