# The load balancer's subnets, port and certificate.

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

variable "public_subnet_ids" {
  description = "IDs of the public subnets by zone, for at least two zones."
  type        = map(string)
  nullable    = false

  validation {
    condition     = length(var.public_subnet_ids) > 1
    error_message = "A load balancer needs subnets in at least two zones."
  }
}

variable "security_group_id" {
  description = "ID of the load balancer's security group."
  type        = string
  nullable    = false
}

variable "port" {
  description = "TCP port of the nodes' REST API."
  type        = number
  nullable    = false
}

variable "tls_policy" {
  description = "Name of the security policy that selects TLS versions and ciphers."
  type        = string
  nullable    = false

  validation {
    condition     = can(regex("^ELBSecurityPolicy-.*(TLS13-1-2|TLS13-1-3|TLS-1-2|FS-1-2)", var.tls_policy))
    error_message = "tls_policy must require TLS 1.2 or newer, for example ELBSecurityPolicy-TLS13-1-2-2021-06."
  }
}

variable "request_certificate" {
  description = "Whether to request a certificate for the name in alias from ACM, which renews it."
  type        = bool
  default     = false
  nullable    = false

  validation {
    condition     = !var.request_certificate || (var.alias != null && var.certificate_arn == null && var.certificate_files == null)
    error_message = "request_certificate needs alias, and excludes certificate_arn and certificate_files."
  }
}

variable "certificate_arn" {
  description = "ARN of an existing ACM certificate. Without this, certificate_files or request_certificate, no listener is created."
  type        = string
  default     = null
}

variable "certificate_files" {
  description = "PEM files to import into ACM: the certificate, its private key and its chain."
  type = object({
    certificate = string
    key         = string
    chain       = optional(string)
  })
  default = null
}

variable "ready" {
  description = "IDs of resources that must exist before the load balancer is created."
  type        = list(string)
  default     = []
  nullable    = false
}

variable "client_port" {
  description = "The load balancer's TCP port. If null, it is the nodes' API port."
  type        = number
  default     = null
}

variable "internal" {
  description = "Whether the load balancer has private addresses only."
  type        = bool
  default     = false
  nullable    = false
}

variable "alias" {
  description = "The load balancer's DNS name and the ID of its Route 53 hosted zone. If null, no record is created."
  type        = object({ zone = string, name = string })
  default     = null
}
