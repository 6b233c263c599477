# All settings; see terraform.tfvars.example.
#
# The defaults create the reference network. Validations reject invalid settings before anything is planned.

variable "project" {
  description = "First part of every resource name: a-z, 0-9 and inner '-', starting with a letter."
  type        = string
  default     = "kvstore"
  nullable    = false

  validation {
    condition     = can(regex("^[a-z]([a-z0-9-]*[a-z0-9])?$", var.project))
    error_message = "project must consist of a-z, 0-9 and inner '-', and start with a letter, for example kvstore."
  }

  validation {
    condition     = !anytrue([for start in ["aws", "ssm", "sg-", "internal-", "xn--", "sthree-"] : startswith("${var.project}-", start)])
    error_message = "AWS reserves names with this prefix. Choose another project."
  }

  validation {
    # A target group's name has at most 32 characters, including the suffix -tg-nodes.
    condition     = length("${var.project}-${var.environment}") <= 23
    error_message = "project-environment must have at most 23 characters, because AWS limits the length of load balancer names."
  }
}

variable "environment" {
  description = "Second part of every resource name: a-z and 0-9."
  type        = string
  default     = "dev"
  nullable    = false

  validation {
    condition     = can(regex("^[a-z0-9]+$", var.environment))
    error_message = "environment must consist of a-z and 0-9, for example dev."
  }
}

variable "region" {
  description = "The AWS region."
  type        = string
  default     = "us-east-1"
  nullable    = false

  validation {
    condition     = can(regex("^[a-z]+(-[a-z]+)+-[0-9]$", var.region))
    error_message = "region must be an AWS region, for example us-east-1."
  }
}

variable "profile" {
  description = "AWS profile to use. Unlike AWS_PROFILE, it overrides keys in the environment. If null, the environment supplies the credentials."
  type        = string
  default     = null
}

variable "account" {
  description = "The 12-digit ID of the only account in which resources may be created. If null, any account is allowed."
  type        = string
  default     = null

  validation {
    condition     = var.account == null || can(regex("^[0-9]{12}$", var.account))
    error_message = "account must have 12 digits."
  }
}

variable "tags" {
  description = "Additional tags for every resource that supports tags. They may replace Environment and Project."
  type        = map(string)
  default     = {}
  nullable    = false

  validation {
    condition = length(var.tags) <= 20 && alltrue([
      for key, value in var.tags :
      can(regex("^[\\p{L}\\p{N} _.:/=+@-]{1,128}$", key)) && can(regex("^[\\p{L}\\p{N} _.:/=+@-]{1,256}$", value)) &&
      !can(regex("^(aws:|kvstore:|(managedby|region|name)$)", lower(key)))
    ])
    error_message = "tags allows at most 20 tags of letters, digits, spaces and _.:/=+-@. These keys are reserved: aws:…, kvstore:…, ManagedBy, Region, Name."
  }
}

variable "vpc_cidr" {
  description = "CIDR block of the VPC, from /16 to /28, without host bits."
  type        = string
  default     = "10.0.0.0/16"
  nullable    = false

  validation {
    condition     = try(cidrsubnet(var.vpc_cidr, 0, 0) == var.vpc_cidr, false)
    error_message = "vpc_cidr must be an IPv4 CIDR block without host bits, for example 10.0.0.0/16."
  }

  validation {
    condition     = try(tonumber(split("/", var.vpc_cidr)[1]) >= 16 && tonumber(split("/", var.vpc_cidr)[1]) <= 28, false)
    error_message = "vpc_cidr must be between /16 and /28."
  }

  validation {
    condition = !anytrue([
      for start in ["^0\\.", "^127\\.", "^169\\.254\\.", "^22[4-9]\\.", "^2[3-5][0-9]\\."] : can(regex(start, var.vpc_cidr))
    ])
    error_message = "vpc_cidr is in a reserved range. Use a private block, for example 10.0.0.0/16."
  }
}

variable "zones" {
  description = <<-TEXT
    Availability zones by name. private_cidr is the nodes' subnet (at least a /28). public_cidr is the subnet for the NAT
    gateway and the load balancer (at least a /27). nodes maps node names (the zone's letter and a number) to private
    addresses. position orders the zones in the nodes' configuration; ties are ordered by name.
    If no zone has nodes, only the network is created. With vpc_id, give the subnet IDs private_subnet and public_subnet
    instead of the two CIDR blocks.
  TEXT
  type = map(object({
    private_cidr   = optional(string)
    public_cidr    = optional(string)
    private_subnet = optional(string)
    public_subnet  = optional(string)
    nodes          = optional(map(string), {})
    position       = optional(number, 0)
  }))
  default = {
    us-east-1a = { private_cidr = "10.0.0.0/19", public_cidr = "10.0.96.0/19" }
    us-east-1b = { private_cidr = "10.0.32.0/19", public_cidr = "10.0.128.0/19" }
    us-east-1c = { private_cidr = "10.0.64.0/19", public_cidr = "10.0.160.0/19" }
  }
  nullable = false

  validation {
    condition = var.vpc_id == null || alltrue([
      for zone in var.zones : zone.private_subnet != null && (zone.public_subnet != null || var.load_balancer == "internal" || length(var.zones) == 1)
    ])
    error_message = "With vpc_id each zone needs private_subnet, and public_subnet unless the load balancer is internal."
  }

  validation {
    condition     = var.vpc_id != null || alltrue([for zone in var.zones : zone.private_subnet == null && zone.public_subnet == null])
    error_message = "private_subnet and public_subnet need vpc_id."
  }

  validation {
    condition     = length(var.zones) >= 1 && length(var.zones) <= 6
    error_message = "A cluster must have 1 to 6 zones. With 3, it survives the loss of one."
  }

  validation {
    condition     = alltrue([for zone in var.zones : zone.position >= 0 && zone.position <= 999 && floor(zone.position) == zone.position])
    error_message = "A zone's position is a whole number, 0 to 999."
  }

  validation {
    condition     = alltrue([for name in keys(var.zones) : can(regex("^${var.region}[a-z]$", name))])
    error_message = "A zone's name is the region's and one letter, for example us-east-1a."
  }

  validation {
    condition     = var.vpc_id != null || alltrue(flatten([for zone in var.zones : [for cidr in [zone.private_cidr, zone.public_cidr] : try(cidrsubnet(cidr, 0, 0) == cidr, false)]]))
    error_message = "Each zone has a private_cidr and a public_cidr: blocks of IPv4 addresses without host bits."
  }

  validation {
    condition = var.vpc_id != null || alltrue([
      for cidr in flatten([for zone in var.zones : [zone.private_cidr, zone.public_cidr]]) : try(
        tonumber(split("/", cidr)[1]) >= tonumber(split("/", var.vpc_cidr)[1]) &&
        cidrhost("${split("/", cidr)[0]}/${split("/", var.vpc_cidr)[1]}", 0) == cidrhost(var.vpc_cidr, 0),
        true, # what is no block is refused above
      )
    ])
    error_message = "A subnet lies outside the network (vpc_cidr)."
  }

  validation {
    condition = var.vpc_id != null || alltrue([
      for zone in var.zones : try(tonumber(split("/", zone.private_cidr)[1]) <= 28 && tonumber(split("/", zone.public_cidr)[1]) <= 27, true)
    ])
    error_message = "A subnet is too small: a private subnet must be at least a /28, and a public one a /27."
  }

  validation {
    # Two blocks overlap if they are equal when both are truncated to the shorter prefix.
    condition = var.vpc_id != null || alltrue(flatten([
      for index, one in flatten([for zone in var.zones : [zone.private_cidr, zone.public_cidr]]) : [
        for other in slice(flatten([for zone in var.zones : [zone.private_cidr, zone.public_cidr]]), index + 1, 2 * length(var.zones)) : try(
          cidrhost("${split("/", one)[0]}/${min(split("/", one)[1], split("/", other)[1])}", 0) !=
          cidrhost("${split("/", other)[0]}/${min(split("/", one)[1], split("/", other)[1])}", 0),
          true,
        )
      ]
    ]))
    error_message = "Two subnets overlap."
  }

  validation {
    condition = alltrue(flatten([
      for name, zone in var.zones : [for node in keys(zone.nodes) : can(regex("^${trimprefix(name, var.region)}[1-9][0-9]{0,2}$", node))]
    ]))
    error_message = "A node's name is its zone's letter and a number, for example a1."
  }

  validation {
    condition     = length(distinct(flatten([for zone in var.zones : values(zone.nodes)]))) == length(flatten([for zone in var.zones : values(zone.nodes)]))
    error_message = "Two nodes share an address."
  }

  validation {
    # AWS reserves the first four addresses and the last. kvstore reserves the rest of the first eleven.
    condition = var.vpc_id != null || alltrue(flatten([
      for zone in var.zones : [
        for address in values(zone.nodes) : try(
          cidrhost("${address}/${split("/", zone.private_cidr)[1]}", 0) == cidrhost(zone.private_cidr, 0) &&
          !contains(concat([for kept in range(11) : cidrhost(zone.private_cidr, kept)], [cidrhost(zone.private_cidr, -1)]), address),
          false,
        )
      ]
    ]))
    error_message = "A node's address must be in its zone's private subnet, and not among its first eleven addresses or its last."
  }

  validation {
    condition = alltrue([for zone in var.zones : length(zone.nodes) == 0]) || alltrue([
      for zone in var.zones : length(zone.nodes) >= 1 && length(zone.nodes) <= 100
    ])
    error_message = "Each zone must have 1 to 100 nodes. To create only the network, give no zone any nodes."
  }
}

variable "replicas" {
  description = "Number of replicas of each key."
  type        = number
  default     = 3
  nullable    = false

  validation {
    condition     = var.replicas >= 1 && var.replicas <= 7 && floor(var.replicas) == var.replicas
    error_message = "replicas must be from 1 to 7; 3 suits most clusters."
  }

  validation {
    condition     = sum([for zone in var.zones : length(zone.nodes)]) == 0 || var.replicas <= sum([for zone in var.zones : length(zone.nodes)])
    error_message = "There are fewer nodes than replicas: add nodes, or ask for fewer replicas."
  }

  validation {
    # Replicas are spread evenly over the zones. A majority survives the loss of any zone if all replicas can be placed
    # with at most a minority in each zone.
    condition = (
      sum([for zone in var.zones : length(zone.nodes)]) == 0 || var.accept_zone_outage ||
      sum([for zone in var.zones : min(length(zone.nodes), var.replicas - floor(var.replicas / 2) - 1)]) >= var.replicas
    )
    error_message = "Losing one zone would leave too few replicas for a quorum. Use 3 zones and 3 replicas, or set accept_zone_outage = true."
  }
}

variable "partitions" {
  description = "Number of partitions, a power of two. It cannot be changed later."
  type        = number
  default     = 256
  nullable    = false

  validation {
    condition     = contains([for power in range(17) : pow(2, power)], var.partitions)
    error_message = "partitions must be a power of two; 256 suits up to about 50 nodes."
  }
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

  validation {
    condition     = contains(["sled", "fjall"], var.engine)
    error_message = "engine is sled or fjall."
  }
}

variable "accept_zone_outage" {
  description = "Allows a layout that stops serving if one zone fails."
  type        = bool
  default     = false
  nullable    = false
}

variable "ports" {
  description = "Ports of every node: api for REST over TLS (TCP), peer for replication (TCP), and gossip for membership (UDP). The load balancer uses api unless client_port is set."
  type = object({
    api    = optional(number, 8080)
    peer   = optional(number, 7946)
    gossip = optional(number, 7947)
  })
  default  = {}
  nullable = false

  validation {
    condition     = alltrue([for port in values(var.ports) : floor(port) == port && port >= 1024 && (port < 32768 || (port > 60999 && port <= 65535))])
    error_message = "Each port must be from 1024 to 65535, and outside Linux's ephemeral range (32768 to 60999)."
  }

  validation {
    condition     = var.ports.api != var.ports.peer
    error_message = "The api and peer ports must differ."
  }

  validation {
    condition     = !anytrue([for port in [var.ports.api, var.ports.peer] : contains([9090, 9100], port)])
    error_message = "9090 and 9100 are the ports of Prometheus and the node exporter."
  }
}

variable "client_cidrs" {
  description = "One to six CIDR blocks that may connect to the load balancer."
  type        = list(string)
  default     = ["0.0.0.0/0"]
  nullable    = false

  validation {
    condition     = length(var.client_cidrs) >= 1 && length(var.client_cidrs) <= 6
    error_message = "client_cidrs must have 1 to 6 blocks. Merge blocks if you have more; 0.0.0.0/0 allows everyone."
  }

  validation {
    condition     = alltrue([for cidr in var.client_cidrs : try(cidrsubnet(cidr, 0, 0) == cidr, false)])
    error_message = "client_cidrs must be IPv4 CIDR blocks without host bits."
  }

  validation {
    # Two blocks overlap if they are equal when both are truncated to the shorter prefix.
    condition = alltrue(flatten([
      for index, one in var.client_cidrs : [
        for other in slice(var.client_cidrs, index + 1, length(var.client_cidrs)) : try(
          cidrhost("${split("/", one)[0]}/${min(split("/", one)[1], split("/", other)[1])}", 0) !=
          cidrhost("${split("/", other)[0]}/${min(split("/", one)[1], split("/", other)[1])}", 0),
          true,
        )
      ]
    ]))
    error_message = "Two blocks of client addresses overlap: leave the smaller one out."
  }
}

variable "rules" {
  description = <<-TEXT
    Additional security group rules. The network ACLs get matching entries. group is nodes, lb or monitoring; direction
    is in or out; protocol is tcp, udp or icmp; ports is a port or a range, such as 9200-9300, or an ICMP type; peer is
    one of the groups, the ID of another security group in the VPC, or a CIDR block; description gives the rule's reason.
  TEXT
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
    condition     = length(var.rules) <= 8
    error_message = "Network ACLs have room for 8 extra rules. Merge rules by using wider ranges of ports or addresses."
  }

  validation {
    condition = alltrue([
      for rule in var.rules :
      contains(["nodes", "lb", "monitoring"], rule.group) && contains(["in", "out"], rule.direction) && contains(["tcp", "udp", "icmp"], rule.protocol)
    ])
    error_message = "A rule names a group (nodes, lb, monitoring), a direction (in, out) and a protocol (tcp, udp, icmp)."
  }

  validation {
    condition = alltrue([
      for rule in var.rules : rule.protocol == "icmp" ? can(regex("^((25[0-5]|(2[0-4]|1[0-9]|[1-9]|)[0-9])(/(25[0-5]|(2[0-4]|1[0-9]|[1-9]|)[0-9]))?)?$", rule.ports)) : can(regex("^[1-9][0-9]{0,4}(-[1-9][0-9]{0,4})?$", rule.ports)) && try(
        tonumber(reverse(split("-", rule.ports))[0]) <= 65535 &&
        # Terraform before 1.12 evaluates both sides of ||, and a single port has no second part, so this uses ?:
        # instead.
        (strcontains(rule.ports, "-") ? tonumber(split("-", rule.ports)[0]) < tonumber(split("-", rule.ports)[1]) : true),
        false,
      )
    ])
    error_message = "ports must be a port or a range, such as 9200-9300. For icmp, it is a type (8), a type and a code (3/4), or empty for all."
  }

  validation {
    condition     = alltrue([for rule in var.rules : contains(["nodes", "lb", "monitoring"], rule.peer) || can(regex("^sg-([0-9a-f]{8}|[0-9a-f]{17})$", rule.peer)) || try(cidrsubnet(rule.peer, 0, 0) == rule.peer, false)])
    error_message = "peer is nodes, lb, monitoring, the id of a security group, or a block of addresses without host bits, for example 10.1.0.0/16."
  }

  validation {
    condition     = alltrue([for rule in var.rules : can(regex("^[A-Za-z0-9 ._:/()#,@\\[\\]+=&;{}!$*-]{1,255}$", rule.description))])
    error_message = "A description has 1 to 255 letters, digits, spaces and ._-:/()#,@[]+=&;{}!$*."
  }

  validation {
    # Wide blocks are rejected too, because a few of them together would open the peer ports to the whole internet.
    condition = !anytrue([
      for rule in var.rules : try(
        rule.group == "nodes" && rule.direction == "in" && rule.protocol != "icmp" && tonumber(split("/", rule.peer)[1]) < 8 &&
        tonumber(split("-", rule.ports)[0]) <= (rule.protocol == "tcp" ? var.ports.peer : var.ports.gossip) &&
        tonumber(reverse(split("-", rule.ports))[0]) >= (rule.protocol == "tcp" ? var.ports.peer : var.ports.gossip),
        false,
      )
    ])
    error_message = "A rule would open the peer or gossip port to the internet. Clients need only the api port."
  }
}

variable "routes" {
  description = <<-TEXT
    Routes to connected networks, which are added to every route table. destination is a CIDR block, and target is the ID
    of a peering connection (pcx-…), transit gateway (tgw-…) or VPN gateway (vgw-…).
  TEXT
  type = list(object({
    destination = string
    target      = string
  }))
  default  = []
  nullable = false

  validation {
    condition = alltrue([
      for route in var.routes :
      can(regex("^(pcx|tgw|vgw)-([0-9a-f]{8}|[0-9a-f]{17})$", route.target)) &&
      try(cidrsubnet(route.destination, 0, 0) == route.destination && route.destination != "0.0.0.0/0", false)
    ])
    error_message = "A route has a destination without host bits, for example 172.16.0.0/12, and a target: pcx-…, tgw-… or vgw-…"
  }
}

variable "backups" {
  description = "hourly, daily or off. Unless it is off, the nodes back up to a versioned bucket, and the variable kvctl is required."
  type        = string
  default     = "off"
  nullable    = false

  validation {
    condition     = contains(["hourly", "daily", "off"], var.backups)
    error_message = "backups must be hourly, daily or off."
  }
}

variable "backup_days" {
  description = "Days until a backup expires. It then remains as a noncurrent version for the same number of days."
  type        = number
  default     = 14
  nullable    = false

  validation {
    condition     = var.backup_days >= 2 && var.backup_days <= 3650 && floor(var.backup_days) == var.backup_days
    error_message = "backup_days must be a whole number from 2 to 3650."
  }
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
}

variable "alerts" {
  description = "Email address or ARN of an SNS topic that CloudWatch alarms notify, or off."
  type        = string
  default     = "off"
  nullable    = false

  validation {
    condition     = can(regex("^(off|[A-Za-z0-9._+=-]+@[A-Za-z0-9-]+(\\.[A-Za-z0-9-]+)+|arn:aws[a-z-]*:sns:${var.region}:[0-9]{12}:[A-Za-z0-9_-]+)$", var.alerts))
    error_message = "alerts must be an email address, the ARN of a standard SNS topic in the cluster's region, or off."
  }
}

variable "prometheus" {
  description = "Runs Prometheus on two nodes: the path and SHA-256 of its Linux binary, and the path of its alert rules."
  type        = object({ path = string, sha256 = string, rules = string })
  default     = null
}

variable "keys_only_in_vpc" {
  description = "Whether the nodes' role may read a private key only from an instance in the cluster's VPC. Switch it off only while you may not change the role."
  type        = bool
  default     = true
  nullable    = false
}

variable "start_retired" {
  description = "With alerts, whether the nodes' role may start a retired peer and read the age of its image. Recommended; it is off by default because changing the role needs further permissions."
  type        = bool
  default     = false
  nullable    = false
}

variable "muted_alarms" {
  description = "Alarms that take no action, such as a1-ready."
  type        = set(string)
  default     = []
  nullable    = false
}

variable "flow_log_days" {
  description = "Days for which flow logs are kept."
  type        = number
  default     = 30
  nullable    = false
}

variable "tls_policy" {
  description = "The load balancer's TLS security policy. It must require TLS 1.2 or newer."
  type        = string
  default     = "ELBSecurityPolicy-TLS13-1-2-2021-06"
  nullable    = false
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
  description = "ARN of an ACM certificate for the load balancer. Without this, certificate_files or request_certificate, the load balancer has no listener."
  type        = string
  default     = null

  validation {
    condition     = var.certificate_arn == null || can(regex("^arn:[a-z-]+:acm:${var.region}:[0-9]{12}:certificate/.+$", var.certificate_arn))
    error_message = "certificate_arn must name a certificate in this region: arn:aws:acm:REGION:ACCOUNT:certificate/ID."
  }

  validation {
    condition     = var.certificate_arn == null || var.certificate_files == null
    error_message = "Give certificate_arn or certificate_files, not both."
  }
}

variable "certificate_files" {
  description = "PEM files to import into ACM: the certificate, its private key and its chain. The key is stored in the Terraform state."
  type = object({
    certificate = string
    key         = string
    chain       = optional(string)
  })
  default = null
}

variable "instance_type" {
  description = "EC2 instance type of new nodes."
  type        = string
  default     = "m6i.large"
  nullable    = false

  validation {
    condition     = can(regex("^[a-z0-9-]+\\.[a-z0-9-]+$", var.instance_type))
    error_message = "An instance type is a family and a size, for example m6i.large."
  }
}

variable "image" {
  description = "AMI for new instances: an ID, or the name of a public SSM parameter. Existing instances keep their AMI."
  type        = string
  default     = "/aws/service/ami-amazon-linux-latest/al2023-ami-kernel-default-x86_64"
  nullable    = false

  validation {
    condition     = can(regex("^(ami-([0-9a-f]{8}|[0-9a-f]{17})|/[A-Za-z0-9/._-]+)$", var.image))
    error_message = "An image is ami-0123456789abcdef0, or a parameter that names one: /aws/service/…"
  }
}

variable "volume_gib" {
  description = "Size of each node's data volume in GiB. It can be increased but not reduced."
  type        = number
  default     = 100
  nullable    = false

  validation {
    condition     = var.volume_gib >= 1 && var.volume_gib <= 65536 && floor(var.volume_gib) == var.volume_gib
    error_message = "A gp3 volume has 1 to 65536 GiB."
  }
}

variable "snapshot_on_destroy" {
  description = "Whether to take a snapshot of a data volume before destroying it. A change applies only to volumes created afterwards."
  type        = bool
  default     = true
  nullable    = false
}

variable "artifact" {
  description = "Path of the kvnode binary, and its SHA-256 in lower-case hexadecimal. Required if there are nodes."
  type = object({
    path   = string
    sha256 = string
  })
  default = null
}

variable "secrets" {
  description = "Files to store as SSM parameters, keyed by parameter path: ca.pem, gossip-keyring, tokens, nodes/NAME/certificate.pem and nodes/NAME/key.pem. Their contents appear in neither the plan nor the state."
  type        = map(string)
  default     = {}
  nullable    = false
}

variable "secrets_version" {
  description = "Increase this number to write all secrets again, although their files are unchanged."
  type        = number
  default     = 1
  nullable    = false
}

variable "s3_path_style" {
  description = "Whether to use path-style S3 URLs, for endpoints other than AWS."
  type        = bool
  default     = false
  nullable    = false
}

variable "nat" {
  description = "per-zone creates a NAT gateway in each zone, and none creates VPC endpoints instead. single creates one in the first zone; if that zone fails, S3 is the only AWS service that instances can reach."
  type        = string
  default     = "per-zone"
  nullable    = false

  validation {
    condition     = contains(["per-zone", "single", "none"], var.nat)
    error_message = "nat is per-zone, single or none."
  }
}

variable "load_balancer" {
  description = "public, or internal for private addresses only. A change replaces the load balancer and changes its host name."
  type        = string
  default     = "public"
  nullable    = false

  validation {
    condition     = contains(["public", "internal"], var.load_balancer)
    error_message = "load_balancer is public or internal."
  }
}

variable "client_port" {
  description = "The load balancer's TCP port. If null, it is the nodes' API port."
  type        = number
  default     = null

  validation {
    condition     = var.client_port == null ? true : var.client_port == 443 || (var.client_port >= 1024 && var.client_port <= 65535)
    error_message = "client_port is 443, or 1024 to 65535."
  }
}

variable "alias" {
  description = "The load balancer's DNS name and the ID of its Route 53 hosted zone. If null, no record is created."
  type        = object({ zone = string, name = string })
  default     = null

  validation {
    condition     = var.alias == null || can(regex("^[A-Z0-9]{1,32}/([a-z0-9-]+\\.)+[a-z0-9-]+$", "${var.alias.zone}/${var.alias.name}"))
    error_message = "alias has the id of a hosted zone and a host name in lower case, for example Z0123456789 and kv.example.com."
  }

  validation {
    condition     = var.alias == null || length(var.zones) > 1
    error_message = "alias needs a load balancer, which a single-zone cluster does not have."
  }
}

variable "kms_key" {
  description = "ARN of the KMS key for new disks. If null, the account's default key is used."
  type        = string
  default     = null

  validation {
    condition     = var.kms_key == null || can(regex("^arn:[a-z-]+:kms:${var.region}:[0-9]+:key/.", var.kms_key))
    error_message = "kms_key is the ARN of a key in this region, not of an alias."
  }
}

variable "session_kms_key" {
  description = "ARN of the KMS key with which the account encrypts Session Manager sessions, if any."
  type        = string
  default     = null

  validation {
    condition     = var.session_kms_key == null || can(regex("^arn:[a-z-]+:kms:${var.region}:[0-9]+:key/[^*?$]+$", var.session_kms_key))
    error_message = "session_kms_key is the ARN of a key in this region, not of an alias."
  }
}

variable "node_policies" {
  description = "ARNs of additional managed policies for the nodes' role."
  type        = set(string)
  default     = []
  nullable    = false

  validation {
    condition     = alltrue([for arn in var.node_policies : var.instance_profile == null && can(regex("^arn:[a-z-]+:iam::[^:]+:policy/.", arn))])
    error_message = "node_policies lists ARNs of policies, and cannot be used with instance_profile."
  }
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

  validation {
    condition     = var.permissions_boundary == null || can(regex("^arn:[a-z-]+:iam::[^:]+:policy/.", var.permissions_boundary))
    error_message = "permissions_boundary is the ARN of a policy."
  }
}

variable "instance_profile" {
  description = "Name of an existing instance profile for the nodes. If null, a profile and a role are created."
  type        = string
  default     = null

  validation {
    condition     = var.instance_profile == null || can(regex("^[A-Za-z0-9+=,.@_-]{1,128}$", var.instance_profile))
    error_message = "instance_profile is a name, not an ARN."
  }
}

variable "flow_log_role" {
  description = "Name of an existing role that writes flow logs. If null, a role is created."
  type        = string
  default     = null

  validation {
    condition     = var.flow_log_role == null || can(regex("^[A-Za-z0-9+=,.@_-]{1,64}$", var.flow_log_role))
    error_message = "flow_log_role is a name, not an ARN."
  }
}

variable "vpc_id" {
  description = "ID of an existing VPC, which is not modified. If null, a VPC is created."
  type        = string
  default     = null

  validation {
    condition     = var.vpc_id == null || can(regex("^vpc-([0-9a-f]{8}|[0-9a-f]{17})$", var.vpc_id))
    error_message = "vpc_id is an ID such as vpc-0123456789abcdef0."
  }

  validation {
    condition     = var.vpc_id == null || (var.nat != "single" && length(var.routes) == 0)
    error_message = "The routes of an existing VPC are not changed: remove nat and routes."
  }
}
