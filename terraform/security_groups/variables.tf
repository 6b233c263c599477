# What the rules are made of. Addresses and ports are checked by the root module.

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

variable "vpc_id" {
  description = "Id of the network."
  type        = string
  nullable    = false
}

variable "vpc_cidr" {
  description = "Addresses of the network."
  type        = string
  nullable    = false
}

variable "ports" {
  description = "TCP ports of the REST api and of the peers, UDP port of gossip; the same on every node."
  type = object({
    api    = number
    peer   = number
    gossip = number
  })
  nullable = false
}

variable "client_cidrs" {
  description = "Who may reach the load balancer."
  type        = list(string)
  nullable    = false
}

variable "rules" {
  description = "Rules beside those of the reference network."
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
  description = "The load balancer's TCP port; null: that of the nodes' API."
  type        = number
  default     = null
}

variable "existing_vpc" {
  description = "Whether the VPC is somebody else's: it is not trusted as a whole, and its default group is left alone."
  type        = bool
  default     = false
  nullable    = false
}

variable "direct_client_cidrs" {
  description = "Who may reach the nodes without the load balancer."
  type        = list(string)
  default     = []
  nullable    = false
}
