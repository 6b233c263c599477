# The nodes and the network resources that they use. The root module validates addresses.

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

variable "account" {
  description = "The 12-digit account ID."
  type        = string
  nullable    = false
}

variable "partition" {
  description = "The AWS partition: aws, aws-cn, aws-us-gov or aws-eusc."
  type        = string
  default     = "aws"
  nullable    = false
}

variable "nodes" {
  description = "The nodes, in order. The first few of each zone are the seed nodes. If empty, only the shared resources are created."
  type = list(object({
    name    = string
    zone    = string
    address = string
  }))
  nullable = false

  validation {
    condition     = length(distinct(var.nodes[*].name)) == length(var.nodes) && length(distinct(var.nodes[*].address)) == length(var.nodes)
    error_message = "Two nodes share a name or an address."
  }
}

variable "subnet_ids" {
  description = "IDs of the private subnets by zone."
  type        = map(string)
  nullable    = false
}

variable "security_group_ids" {
  description = "IDs of the instances' security groups."
  type        = list(string)
  nullable    = false
}

variable "load_balanced" {
  description = "Whether there is a load balancer. Unlike target_group_arn, this is known at plan time."
  type        = bool
  nullable    = false
}

variable "target_group_arn" {
  description = "ARN of the target group; null without a load balancer."
  type        = string
  default     = null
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

variable "replicas" {
  description = "Number of replicas of each key."
  type        = number
  nullable    = false
}

variable "partitions" {
  description = "Number of partitions. It cannot be changed later."
  type        = number
  nullable    = false
}

variable "node_settings" {
  description = "TOML lines that are added to the configuration of new nodes."
  type        = string
  default     = ""
  nullable    = false
}

variable "engine" {
  description = "Storage engine of new nodes."
  type        = string
  default     = "sled"
  nullable    = false
}

variable "instance_type" {
  description = "EC2 instance type of new nodes."
  type        = string
  nullable    = false
}

variable "image" {
  description = "AMI for new instances: an ID, or the name of a public SSM parameter."
  type        = string
  nullable    = false
}

variable "volume_gib" {
  description = "Size of each data volume in GiB. It can be increased but not reduced."
  type        = number
  nullable    = false
}

variable "snapshot_on_destroy" {
  description = "Whether to take a snapshot of a data volume before destroying it. A change applies only to volumes created afterwards."
  type        = bool
  default     = true
  nullable    = false
}

variable "artifact" {
  description = "Path of the kvnode binary, and its SHA-256 in lower-case hexadecimal."
  type = object({
    path   = string
    sha256 = string
  })
  default = null

  validation {
    condition     = length(var.nodes) == 0 || var.artifact != null
    error_message = "Nodes need the daemon's binary: give artifact."
  }

  validation {
    condition     = var.artifact == null || can(regex("^[0-9a-f]{64}$", var.artifact.sha256))
    error_message = "artifact.sha256 has 64 lower-case hexadecimal digits."
  }
}

variable "backups" {
  description = "Whether the nodes take backups."
  type        = bool
  default     = false
  nullable    = false
}

variable "hourly_backups" {
  description = "Whether the backups are taken every hour, and not every day."
  type        = bool
  default     = false
  nullable    = false
}

variable "backup_days" {
  description = "Days until a backup expires. It then remains as a noncurrent version for the same number of days."
  type        = number
  default     = 14
  nullable    = false
}

variable "keep_backup_bucket" {
  description = "Keeps the backup bucket after backups are switched off."
  type        = bool
  default     = false
  nullable    = false
}

variable "kvctl" {
  description = "The kvctl binary with which the nodes back up, for Linux on their architecture: its path and SHA-256."
  type        = object({ path = string, sha256 = string })
  default     = null

  validation {
    condition     = !var.backups || length(var.nodes) == 0 || var.kvctl != null
    error_message = "Backups need the kvctl binary: set kvctl."
  }
}

variable "prometheus" {
  description = "Runs Prometheus on two nodes: the path and SHA-256 of its Linux binary, and the path of its alert rules."
  type        = object({ path = string, sha256 = string, rules = string })
  default     = null

  validation {
    condition     = var.prometheus == null || length(var.nodes) <= 60
    error_message = "Prometheus on the nodes monitors at most 60 nodes; run your own."
  }
}

variable "keys_only_in_vpc" {
  description = "Whether the nodes' role may read a private key only from an instance in vpc_id."
  type        = bool
  default     = false
  nullable    = false

  validation {
    condition     = !var.keys_only_in_vpc || var.vpc_id != null
    error_message = "keys_only_in_vpc needs vpc_id."
  }
}

variable "vpc_id" {
  description = "ID of the nodes' VPC."
  type        = string
  default     = null
}

variable "start_retired" {
  description = "With metrics, whether the nodes' role may start a retired peer and read the age of its image."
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

variable "trusted_proxies" {
  description = "CIDR blocks of the load balancer, whose X-Forwarded-For header the nodes log."
  type        = list(string)
  default     = []
  nullable    = false
}

variable "secrets" {
  description = "Files to store as SSM parameters, keyed by parameter path, for example nodes/a1/key.pem."
  type        = map(string)
  default     = {}
  nullable    = false

  validation {
    condition = length(var.nodes) == 0 || toset(keys(var.secrets)) == toset(concat(
      ["ca.pem", "gossip-keyring", "tokens"],
      flatten([for node in var.nodes : ["nodes/${node.name}/certificate.pem", "nodes/${node.name}/key.pem"]]),
    ))
    error_message = "secrets has ca.pem, gossip-keyring, tokens, and nodes/NAME/certificate.pem and nodes/NAME/key.pem of each node, and nothing else."
  }
}

variable "secrets_version" {
  description = "Increase this number to write all secrets again, although their files are unchanged."
  type        = number
  default     = 1
  nullable    = false
}

variable "ready" {
  description = "IDs of resources that must exist before an instance is launched."
  type        = list(string)
  default     = []
  nullable    = false
}

variable "session_kms_key" {
  description = "ARN of the KMS key with which the account encrypts Session Manager sessions, if any."
  type        = string
  default     = null
}

variable "node_policies" {
  description = "ARNs of additional managed policies for the nodes' role."
  type        = set(string)
  default     = []
  nullable    = false
}

variable "unmanaged_nodes" {
  description = "Nodes that get no instance and no volume, such as those of a failed zone. Remove existing ones from the state first, or they are destroyed."
  type        = set(string)
  default     = []
  nullable    = false
}

variable "permissions_boundary" {
  description = "ARN of the permissions boundary for the IAM roles, if any."
  type        = string
  default     = null
}

variable "kms_key" {
  description = "ARN of the KMS key for new disks. If null, the account's default key is used."
  type        = string
  default     = null
}

variable "instance_profile" {
  description = "Name of an existing instance profile for the nodes. If null, a profile and a role are created."
  type        = string
  default     = null
}

variable "offline" {
  description = "Whether the nodes have no route to the internet, and so install no packages."
  type        = bool
  default     = false
  nullable    = false
}
