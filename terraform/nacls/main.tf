# Two network ACLs, for the private and the public subnets, as a second layer of filtering besides the security groups.
#
# ACLs are stateless, so replies to ephemeral ports need their own entries. Each purpose has a fixed rule number, so
# adding an entry never renumbers another. Traffic that no entry allows is denied.

locals {
  tcp  = "6"
  udp  = "17"
  icmp = "1"
  # Ephemeral ports of load balancers, NAT gateways and systems other than Linux.
  high = "1024-65535"
  # Ephemeral ports of the instances. kvnode's ports are never in this range.
  chosen   = "32768-60999"
  anywhere = "0.0.0.0/0"

  # The nodes' outbound traffic: AWS APIs, packages, NTP and DNS.
  outside = [
    { number = 300, protocol = local.tcp, ports = "443" },
    { number = 310, protocol = local.udp, ports = "123" },
    { number = 320, protocol = local.udp, ports = "53" },
    { number = 330, protocol = local.tcp, ports = "53" },
  ]

  private = concat(
    [
      { direction = "in", number = 200, protocol = local.tcp, ports = tostring(var.ports.api), cidr = var.vpc_cidr },
      { direction = "in", number = 210, protocol = local.tcp, ports = tostring(var.ports.peer), cidr = var.vpc_cidr },
      { direction = "in", number = 220, protocol = local.udp, ports = tostring(var.ports.gossip), cidr = var.vpc_cidr },
      { direction = "in", number = 230, protocol = local.tcp, ports = "9090", cidr = var.vpc_cidr },
      { direction = "in", number = 240, protocol = local.tcp, ports = "9100", cidr = var.vpc_cidr },
      { direction = "in", number = 400, protocol = local.tcp, ports = local.chosen, cidr = local.anywhere },
      # Replies from NTP and DNS servers.
      { direction = "in", number = 410, protocol = local.udp, ports = local.chosen, cidr = local.anywhere },
      { direction = "out", number = 220, protocol = local.udp, ports = tostring(var.ports.gossip), cidr = var.vpc_cidr },
      # Traffic to other nodes and exporters, and replies to clients in the VPC.
      { direction = "out", number = 400, protocol = local.tcp, ports = local.high, cidr = var.vpc_cidr },
    ],
    [for entry in local.outside : merge(entry, { direction = "out", cidr = local.anywhere })],
  )

  # A NAT gateway may use any high source port, including the API port. Replies to it must pass, so only the security
  # groups can restrict clients here.
  public = concat(
    [
      for index, client in var.client_cidrs :
      { direction = "in", number = 100 + index, protocol = local.tcp, ports = tostring(coalesce(var.client_port, var.ports.api)), cidr = client }
    ],
    [
      { direction = "in", number = 400, protocol = local.tcp, ports = local.high, cidr = local.anywhere },
      { direction = "in", number = 410, protocol = local.udp, ports = local.high, cidr = local.anywhere },
      { direction = "out", number = 400, protocol = local.tcp, ports = local.high, cidr = local.anywhere },
      { direction = "out", number = 410, protocol = local.udp, ports = local.high, cidr = var.vpc_cidr },
    ],
    # The nodes' internet traffic crosses this ACL twice: inbound to the NAT gateway, and outbound from it.
    [for entry in local.outside : merge(entry, { direction = "in", cidr = var.vpc_cidr })],
    [for entry in local.outside : merge(entry, { direction = "out", cidr = local.anywhere })],
  )

  # Extra rules. A member of one of the cluster's groups may be in any subnet of that group's kind. An address in the
  # VPC, or a member of another group, may be in any subnet.
  rules = [
    for index, rule in [for one in var.rules : merge(one, startswith(one.peer, "sg-") ? { peer = var.vpc_cidr } : {})] : {
      number    = 500 + 10 * index
      direction = rule.direction
      protocol  = { tcp = local.tcp, udp = local.udp, icmp = local.icmp }[rule.protocol]
      udp       = rule.protocol == "udp"
      ports     = rule.ports
      high      = try(tonumber(split("-", rule.ports)[0]) >= 1024, false)
      own       = rule.group == "lb" ? "public" : "private"
      cidr      = contains(local.groups, rule.peer) ? var.vpc_cidr : rule.peer
      # Whether the peer may be outside the VPC, and which subnets may contain it. Two blocks overlap if they are equal
      # when both are truncated to the shorter prefix.
      outside = !contains(local.groups, rule.peer) && !try(
        tonumber(split("/", rule.peer)[1]) >= tonumber(split("/", var.vpc_cidr)[1]) &&
        cidrhost("${split("/", rule.peer)[0]}/${split("/", var.vpc_cidr)[1]}", 0) == cidrhost(var.vpc_cidr, 0), false
      )
      others = rule.peer == "lb" ? ["public"] : contains(local.groups, rule.peer) ? ["private"] : [
        for side in ["private", "public"] : side if try(
          cidrhost("${split("/", rule.peer)[0]}/${min(split("/", rule.peer)[1], split("/", var.vpc_cidr)[1])}", 0) ==
          cidrhost("${split("/", var.vpc_cidr)[0]}/${min(split("/", rule.peer)[1], split("/", var.vpc_cidr)[1])}", 0), false
        )
      ]
    }
  ]
  groups = ["nodes", "lb", "monitoring"]

  # Entries for the request at its source and destination, and for the replies, unless the entries above already allow
  # them. Offsets from the rule's number: 0 for the group's subnets, 1 for replies, 2 for the peer's subnets, and 3 for
  # traffic that the NAT gateway forwards.
  extra = flatten([
    for rule in local.rules : rule.protocol == local.icmp ? [] : [
      for entry in concat(
        [{ list = rule.own, direction = rule.direction, plus = 0, ports = rule.ports, cidr = rule.cidr }],
        [
          for side in [rule.own] : { list = side, direction = "out", plus = 1, ports = local.high, cidr = rule.cidr }
          if rule.direction == "in" && (side == "public" ? rule.udp && rule.outside : rule.udp || rule.outside)
        ],
        [
          for side in rule.others : { list = side, direction = "out", plus = 2, ports = rule.ports, cidr = var.vpc_cidr }
          if rule.direction == "in" && !(rule.high && (!rule.udp || side == "public"))
        ],
        [
          for side in rule.others : { list = side, direction = "in", plus = 2, ports = rule.ports, cidr = var.vpc_cidr }
          if rule.direction == "out" && !(rule.high && side == "public")
        ],
        [
          for side in rule.others : { list = side, direction = "out", plus = 1, ports = local.high, cidr = var.vpc_cidr }
          if rule.direction == "out" && rule.udp && side == "private"
        ],
        [
          for side in ["public"] : { list = side, direction = "in", plus = 2, ports = rule.ports, cidr = var.vpc_cidr }
          if rule.direction == "out" && rule.own == "private" && rule.outside && length(rule.others) == 0 && !rule.high
        ],
        [
          for side in ["public"] : { list = side, direction = "out", plus = 3, ports = rule.ports, cidr = rule.cidr }
          if rule.direction == "out" && rule.own == "private" && rule.outside && (rule.udp || !rule.high)
        ],
      ) : merge(entry, { number = rule.number + entry.plus, protocol = rule.protocol })
    ]
  ])

  # Extra ICMP rules. Each ACL on the path gets an entry for the message, and one for its reply, if any. Here ports
  # means type/code, with -1 for any. The offsets are as above.
  messages = flatten([
    for rule in local.rules : rule.protocol != local.icmp ? [] : [
      for way in [{
        back    = rule.direction == "in" ? "out" : "in"
        gateway = rule.direction == "out" && rule.own == "private" && rule.outside
        message = rule.ports == "" ? "-1/-1" : strcontains(rule.ports, "/") ? rule.ports : "${rule.ports}/-1"
        # An echo request has a reply, but an error message does not.
        reply = rule.ports == "" ? "-1/-1" : split("/", rule.ports)[0] == "8" ? "0/0" : null
        }] : [
        for entry in concat(
          [
            { list = rule.own, direction = rule.direction, plus = 0, ports = way.message, cidr = rule.cidr },
            { list = rule.own, direction = way.back, plus = 1, ports = way.reply, cidr = rule.cidr },
          ],
          flatten([
            for side in way.gateway && length(rule.others) == 0 ? ["public"] : rule.others : [
              { list = side, direction = way.back, plus = 2, ports = way.message, cidr = var.vpc_cidr },
              { list = side, direction = rule.direction, plus = 1, ports = way.reply, cidr = var.vpc_cidr },
            ]
          ]),
          [
            for side in ["public"] : { list = side, direction = "out", plus = 3, ports = way.message, cidr = rule.cidr }
            if way.gateway
          ],
          [
            for side in ["public"] : { list = side, direction = "in", plus = 1, ports = way.reply, cidr = rule.cidr }
            if way.gateway
          ],
        ) : merge(entry, { number = rule.number + entry.plus, protocol = rule.protocol }) if entry.ports != null
      ]
    ]
  ])

  asked = concat(
    [for entry in local.private : merge(entry, { list = "private" })],
    [for entry in local.public : merge(entry, { list = "public" })],
    local.extra,
    local.messages,
  )

  # ICMP "fragmentation needed". Without it, large responses never reach clients behind a tunnel. The entry is omitted
  # if the extra rules fill the ACL.
  too_large = [
    for place in setproduct(["private", "public"], ["in", "out"]) :
    { list = place[0], direction = place[1], number = 420, protocol = local.icmp, ports = "3/4", cidr = local.anywhere }
    if length([for entry in local.asked : entry if entry.list == place[0] && entry.direction == place[1]]) < 19
  ]

  entries = { for entry in concat(local.asked, local.too_large) : "${entry.list}/${entry.direction}/${entry.number}" => entry }
}

resource "aws_network_acl" "main" {
  for_each = toset(var.enabled ? ["private", "public"] : [])

  vpc_id = var.vpc_id

  tags = merge(var.tags, { Name = "${var.name}-acl-${each.key}", "kvstore:role" = each.key })

  lifecycle {
    precondition {
      condition = alltrue([
        for direction in ["in", "out"] :
        length([for entry in local.entries : entry if entry.list == each.key && entry.direction == direction]) <= 19
      ])
      error_message = "The extra rules take more entries than a network ACL has in one direction (19). Summarise them: wider ranges of ports or addresses."
    }
  }
}

resource "aws_network_acl_rule" "main" {
  for_each = { for key, entry in local.entries : key => entry if var.enabled }

  network_acl_id = aws_network_acl.main[each.value.list].id
  egress         = each.value.direction == "out"
  rule_number    = each.value.number
  rule_action    = "allow"
  protocol       = each.value.protocol
  from_port      = each.value.protocol == local.icmp ? null : tonumber(split("-", each.value.ports)[0])
  to_port        = each.value.protocol == local.icmp ? null : tonumber(reverse(split("-", each.value.ports))[0])
  icmp_type      = each.value.protocol == local.icmp ? tonumber(split("/", each.value.ports)[0]) : null
  icmp_code      = each.value.protocol == local.icmp ? tonumber(split("/", each.value.ports)[1]) : null
  cidr_block     = each.value.cidr
}

# An ACL is associated only once it has all its entries, so that no required traffic is blocked meanwhile.
resource "aws_network_acl_association" "private" {
  for_each = var.private_subnet_ids

  network_acl_id = aws_network_acl.main["private"].id
  subnet_id      = each.value

  depends_on = [aws_network_acl_rule.main]
}

resource "aws_network_acl_association" "public" {
  for_each = var.public_subnet_ids

  network_acl_id = aws_network_acl.main["public"].id
  subnet_id      = each.value

  depends_on = [aws_network_acl_rule.main]
}
