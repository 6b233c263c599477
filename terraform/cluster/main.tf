# Generated from ../main.tf by `make fix`. Do not edit.

# A kvstore cluster and its network, with the same resources that `kvctl cluster up` creates.
#
# Per-zone resources are keyed by zone name, so adding or removing a zone does not affect the others.

data "aws_caller_identity" "current" {}

locals {
  name      = "${var.project}-${var.environment}"
  account   = var.account != null ? var.account : data.aws_caller_identity.current.account_id
  partition = startswith(var.region, "cn-") ? "aws-cn" : startswith(var.region, "us-gov-") ? "aws-us-gov" : startswith(var.region, "eusc-") ? "aws-eusc" : "aws"

  # The user's tags replace these two in any spelling, because IAM ignores the case of a tag's name.
  default_tags = {
    for name, value in { Environment = var.environment, Project = var.project } :
    name => value if !contains([for key in keys(var.tags) : lower(key)], lower(name))
  }
  tags = merge(local.default_tags, var.tags, {
    ManagedBy         = "terraform"
    Region            = var.region
    "kvstore:cluster" = local.name
  })

  # Sorted by zone and then by number: a2 comes before a10.
  ordered_zones = [for entry in sort([for name, zone in var.zones : format("%03d %s", zone.position, name)]) : split(" ", entry)[1]]
  nodes = flatten([
    for zone in local.ordered_zones : [
      for entry in sort([for name, address in var.zones[zone].nodes : format("%06d %s", tonumber(regex("[0-9]+$", name)), name)]) :
      { name = split(" ", entry)[1], zone = zone, address = var.zones[zone].nodes[split(" ", entry)[1]] }
    ]
  ])

  # The default image follows the instance type: a g after the generation means Graviton.
  al2023 = "/aws/service/ami-amazon-linux-latest/al2023-ami-kernel-default"
  arch   = can(regex("^(a1\\.|[a-z]+[0-9]+g)", var.instance_type)) ? "arm64" : "x86_64"
  image  = contains(["${local.al2023}-x86_64", "${local.al2023}-arm64"], var.image) ? "${local.al2023}-${local.arch}" : var.image

  # In an existing VPC, others share the load balancer's subnets and could forge a client's address.
  trusted_proxies = [for zone in local.ordered_zones : var.zones[zone].public_cidr if var.vpc_id == null && length(var.zones) > 1]

  # An Application Load Balancer needs at least two zones.
  load_balancers = toset(length(var.zones) > 1 ? ["main"] : [])
}

module "vpc" {
  source = "../vpc"

  name     = local.name
  tags     = local.tags
  region   = var.region
  vpc_cidr = var.vpc_cidr
  zones    = { for name, zone in var.zones : name => { private_cidr = zone.private_cidr, public_cidr = zone.public_cidr } }
  routes   = var.routes

  vpc_id             = var.vpc_id
  private_subnet_ids = { for name, zone in var.zones : name => zone.private_subnet }
  public_subnet_ids  = { for name, zone in var.zones : name => zone.public_subnet != null ? zone.public_subnet : zone.private_subnet }
  internet_gateway   = var.nat != "none" || (var.load_balancer == "public" && length(var.zones) > 1)
}

module "nat" {
  source = "../nat"

  name                = local.name
  tags                = local.tags
  internet_gateway_id = module.vpc.internet_gateway_id
  ready               = module.nodes.prerequisites
  single_zone         = var.nat == "single" ? local.ordered_zones[0] : null
  zones = {
    # Not an `if` at the end: `kvctl compare engines` would take its variable for an index of the output before it.
    for name in(var.vpc_id == null && var.nat != "none" ? keys(var.zones) : []) : name => {
      public_subnet_id       = module.vpc.public_subnet_ids[name]
      private_route_table_id = module.vpc.private_route_table_ids[name]
    }
  }
}

module "security_groups" {
  source = "../security_groups"

  name         = local.name
  tags         = local.tags
  vpc_id       = module.vpc.vpc_id
  vpc_cidr     = var.vpc_cidr
  ports        = var.ports
  client_port  = var.client_port
  client_cidrs = var.client_cidrs
  rules        = var.rules

  existing_vpc = var.vpc_id != null
  prometheus   = var.prometheus != null
  # 0.0.0.0/0 would admit the whole VPC, so those clients must use the load balancer.
  direct_client_cidrs = [for cidr in var.client_cidrs : cidr if var.vpc_id != null && (cidr != "0.0.0.0/0" || length(var.zones) == 1)]
}

module "nacls" {
  source = "../nacls"

  name               = local.name
  tags               = local.tags
  vpc_id             = module.vpc.vpc_id
  vpc_cidr           = var.vpc_cidr
  enabled            = var.vpc_id == null
  private_subnet_ids = module.vpc.own_private_subnet_ids
  public_subnet_ids  = module.vpc.own_public_subnet_ids
  ports              = var.ports
  client_port        = var.client_port
  client_cidrs       = var.client_cidrs
  rules              = var.rules
}

module "endpoints" {
  source = "../endpoints"

  name           = local.name
  tags           = local.tags
  region         = var.region
  enabled        = var.nat == "none" && var.vpc_id == null
  kms            = var.session_kms_key != null
  metrics        = var.alerts != "off"
  vpc_id         = module.vpc.vpc_id
  subnet_ids     = module.vpc.own_public_subnet_ids
  nodes_group_id = module.security_groups.security_group_ids["nodes"]
  ready          = module.nodes.prerequisites
}

module "vpc_flow" {
  source = "../vpc-flow"

  name          = local.name
  tags          = local.tags
  region        = var.region
  account       = local.account
  partition     = local.partition
  vpc_id        = module.vpc.vpc_id
  flow_log_days = var.flow_log_days
  flow_log_role = var.flow_log_role
  enabled       = var.vpc_id == null || var.flow_log_role != null

  permissions_boundary = var.permissions_boundary
}

module "alb" {
  source   = "../alb"
  for_each = local.load_balancers

  name              = local.name
  tags              = local.tags
  vpc_id            = module.vpc.vpc_id
  public_subnet_ids = module.vpc.public_subnet_ids
  security_group_id = module.security_groups.security_group_ids["lb"]
  port              = var.ports.api
  client_port       = var.client_port
  internal          = var.load_balancer == "internal"
  alias             = var.alias
  tls_policy        = var.tls_policy
  certificate_arn   = var.certificate_arn
  certificate_files = var.certificate_files
  # After the instances: in an existing VPC it may share their subnets, and could take one of their addresses.
  ready = concat(module.vpc.ready, module.security_groups.ready, module.nacls.ready, module.nodes.prerequisites, values(module.nodes.instance_ids))

  request_certificate = var.request_certificate
}

# Outputs of other modules are referenced directly. A plan does not show loops and locals, and `kvctl compare engines`
# must follow every reference.
module "nodes" {
  source = "../nodes"

  name                 = local.name
  tags                 = local.tags
  region               = var.region
  account              = local.account
  partition            = local.partition
  nodes                = local.nodes
  vpc_id               = module.vpc.vpc_id
  keys_only_in_vpc     = var.keys_only_in_vpc
  subnet_ids           = module.vpc.private_subnet_ids
  security_group_ids   = [module.security_groups.security_group_ids["nodes"], module.security_groups.security_group_ids["monitoring"]]
  load_balanced        = length(local.load_balancers) > 0
  target_group_arn     = length(var.zones) > 1 ? module.alb["main"].target_group_arn : null
  ports                = var.ports
  replicas             = var.replicas
  partitions           = var.partitions
  engine               = var.engine
  node_settings        = var.node_settings
  instance_type        = var.instance_type
  image                = local.image
  volume_gib           = var.volume_gib
  kms_key              = var.kms_key
  session_kms_key      = var.session_kms_key
  node_policies        = var.node_policies
  unmanaged_nodes      = var.unmanaged_nodes
  instance_profile     = var.instance_profile
  offline              = var.nat == "none"
  permissions_boundary = var.permissions_boundary
  snapshot_on_destroy  = var.snapshot_on_destroy
  backups              = var.backups != "off"
  hourly_backups       = var.backups == "hourly"
  backup_days          = var.backup_days
  keep_backup_bucket   = var.keep_backup_bucket
  kvctl                = var.kvctl
  prometheus           = var.prometheus
  metrics              = var.alerts != "off"
  start_retired        = var.start_retired
  trusted_proxies      = local.trusted_proxies
  artifact             = var.artifact
  secrets              = var.secrets
  secrets_version      = var.secrets_version
  ready                = concat(module.vpc.ready, module.nat.ready, module.endpoints.ready, module.security_groups.ready, module.nacls.ready)
}

module "alerts" {
  source   = "../alerts"
  for_each = toset(var.alerts == "off" ? [] : ["main"])

  name            = local.name
  tags            = local.tags
  region          = var.region
  account         = local.account
  partition       = local.partition
  recipient       = var.alerts
  backups         = var.backups != "off"
  hourly_backups  = var.backups == "hourly"
  nodes           = [for node in local.nodes : node.name if !contains(var.unmanaged_nodes, node.name)]
  instance_ids    = module.nodes.instance_ids
  instance_types  = module.nodes.instance_types
  listens         = length(var.zones) > 1 && (var.request_certificate || var.certificate_arn != null || var.certificate_files != null)
  load_balancer   = length(var.zones) > 1 ? module.alb["main"].load_balancer_arn_suffix : null
  certificate_arn = length(var.zones) > 1 ? module.alb["main"].certificate_arn : null
  muted           = var.muted_alarms
  prometheus      = var.prometheus != null

  # Most alarms fire without data, so they are created after the nodes and destroyed before them.
  depends_on = [module.nodes]
}

check "listener" {
  assert {
    condition     = length(local.load_balancers) == 0 || var.request_certificate || var.certificate_arn != null || var.certificate_files != null
    error_message = "The load balancer has no certificate and therefore listens nowhere: give request_certificate, certificate_arn or certificate_files."
  }
}
