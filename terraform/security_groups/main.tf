# Three security groups. Each rule is a separate resource, with its reason in its description.
#
# Terraform does not see rules that were added by hand, but `kvctl verify sg-rules` does.

locals {
  about = {
    nodes      = "the machines that hold the data"
    lb         = "the load balancer"
    monitoring = "Prometheus and node exporters"
  }

  reference = concat(
    [
      { group = "nodes", direction = "in", protocol = "tcp", ports = tostring(var.ports.api), peer = var.existing_vpc ? "lb" : var.vpc_cidr, description = var.existing_vpc ? "REST from the load balancer" : "REST from the network" },
      { group = "nodes", direction = "in", protocol = "tcp", ports = tostring(var.ports.peer), peer = "nodes", description = "replication between nodes" },
      { group = "nodes", direction = "in", protocol = "udp", ports = tostring(var.ports.gossip), peer = "nodes", description = "membership between nodes" },
      { group = "monitoring", direction = "in", protocol = "tcp", ports = "9090", peer = var.existing_vpc ? "monitoring" : var.vpc_cidr, description = "Prometheus from the network" },
      { group = "monitoring", direction = "in", protocol = "tcp", ports = "9100", peer = var.existing_vpc ? "monitoring" : var.vpc_cidr, description = "node exporter from the network" },
    ],
    [
      for client in var.client_cidrs :
      { group = "lb", direction = "in", protocol = "tcp", ports = tostring(coalesce(var.client_port, var.ports.api)), peer = client, description = "REST from clients" }
    ],
    [
      for client in var.direct_client_cidrs :
      { group = "nodes", direction = "in", protocol = "tcp", ports = tostring(var.ports.api), peer = client, description = "REST from clients" }
    ],
    var.existing_vpc && var.prometheus ? [
      { group = "nodes", direction = "in", protocol = "tcp", ports = tostring(var.ports.api), peer = "monitoring", description = "metrics for Prometheus" }
    ] : [],
    # Any router on the path to a client may send this message, so it is allowed from everywhere.
    [{ group = "lb", direction = "in", protocol = "icmp", ports = "3/4", peer = "0.0.0.0/0", description = "packets too large for their way" }],
    [
      for group in keys(local.about) :
      { group = group, direction = "out", protocol = "all", ports = "", peer = "0.0.0.0/0", description = "everything out" }
    ],
  )

  # ICMP has a type and a code instead of ports, with -1 for any: "8" is a type with any code, and "3/4" has both.
  ranges = [
    for rule in concat(local.reference, var.rules) :
    rule.protocol == "all" ? ["", ""] :
    rule.protocol != "icmp" ? [split("-", rule.ports)[0], reverse(split("-", rule.ports))[0]] :
    rule.ports == "" ? ["-1", "-1"] : [split("/", rule.ports)[0], try(split("/", rule.ports)[1], "-1")]
  ]

  # Keyed by content, for example nodes/in/tcp/7946/nodes, so that adding a rule never changes another.
  rules = {
    for index, rule in concat(local.reference, var.rules) :
    join("/", compact([rule.group, rule.direction, rule.protocol, join("-", distinct(local.ranges[index])), rule.peer])) => merge(rule, {
      from     = rule.protocol == "all" ? null : tonumber(local.ranges[index][0])
      to       = rule.protocol == "all" ? null : tonumber(local.ranges[index][1])
      by_group = contains(keys(local.about), rule.peer)
      foreign  = startswith(rule.peer, "sg-") ? rule.peer : null
    })
  }
}

resource "aws_security_group" "main" {
  for_each = local.about

  vpc_id      = var.vpc_id
  name        = "${var.name}-sg-${each.key}"
  description = "${var.name}: ${each.value}"

  tags = merge(var.tags, { Name = "${var.name}-sg-${each.key}", "kvstore:role" = each.key })

  lifecycle {
    # A group in use cannot be deleted, and Terraform would wait until it times out. Only a new name or VPC replaces a
    # group, so the names never collide and no name_prefix is needed.
    create_before_destroy = true
  }
}

# The VPC's default group has no rules, so a resource that was launched without a group can reach nothing.
resource "aws_default_security_group" "main" {
  count = !var.existing_vpc ? 1 : 0

  vpc_id = var.vpc_id

  tags = merge(var.tags, { Name = "${var.name}-sg-default", "kvstore:role" = "default" })
}

resource "aws_vpc_security_group_ingress_rule" "main" {
  for_each = { for key, rule in local.rules : key => rule if rule.direction == "in" }

  security_group_id            = aws_security_group.main[each.value.group].id
  ip_protocol                  = each.value.protocol == "all" ? "-1" : each.value.protocol
  from_port                    = each.value.from
  to_port                      = each.value.to
  cidr_ipv4                    = each.value.by_group || each.value.foreign != null ? null : each.value.peer
  referenced_security_group_id = each.value.by_group ? aws_security_group.main[each.value.peer].id : each.value.foreign
  description                  = each.value.description

  tags = merge(var.tags, { Name = "${var.name}-sgr-${replace(each.key, "/", "-")}", "kvstore:role" = each.key })
}

resource "aws_vpc_security_group_egress_rule" "main" {
  for_each = { for key, rule in local.rules : key => rule if rule.direction == "out" }

  security_group_id            = aws_security_group.main[each.value.group].id
  ip_protocol                  = each.value.protocol == "all" ? "-1" : each.value.protocol
  from_port                    = each.value.from
  to_port                      = each.value.to
  cidr_ipv4                    = each.value.by_group || each.value.foreign != null ? null : each.value.peer
  referenced_security_group_id = each.value.by_group ? aws_security_group.main[each.value.peer].id : each.value.foreign
  description                  = each.value.description

  tags = merge(var.tags, { Name = "${var.name}-sgr-${replace(each.key, "/", "-")}", "kvstore:role" = each.key })
}
