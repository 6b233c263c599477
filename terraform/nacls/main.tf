# The coarse second wall around subnets: one list for private, one for public ones, both stateless.
#
# Each allowed packet needs its reply allowed too, by the port that the other side chose. Numbers are fixed by purpose,
# so that adding an entry never renumbers another; what no entry allows does not pass.

locals {
  tcp  = "6"
  udp  = "17"
  icmp = "1"
  # Ports that load balancers, NAT gateways and other systems than Linux choose for their side of a connection.
  high = "1024-65535"
  # Ports that our own machines choose. The daemon's own are never among them.
  chosen   = "32768-60999"
  anywhere = "0.0.0.0/0"

  # What nodes ask of the world: the cloud's own services and packages, the time, names.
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
      # Replies of time and name servers.
      { direction = "in", number = 410, protocol = local.udp, ports = local.chosen, cidr = local.anywhere },
      { direction = "out", number = 220, protocol = local.udp, ports = tostring(var.ports.gossip), cidr = var.vpc_cidr },
      # To other nodes and exporters, and replies to whoever in the network asked.
      { direction = "out", number = 400, protocol = local.tcp, ports = local.high, cidr = var.vpc_cidr },
    ],
    [for entry in local.outside : merge(entry, { direction = "out", cidr = local.anywhere })],
  )

  # A NAT gateway may use any high port for what it hands on, the api port too: replies to those must pass, so that
  # here only the security groups tell clients apart.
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
    # What nodes want of the internet passes here twice: in from them, out from the NAT gateway.
    [for entry in local.outside : merge(entry, { direction = "in", cidr = var.vpc_cidr })],
    [for entry in local.outside : merge(entry, { direction = "out", cidr = local.anywhere })],
  )

  # Extra rules. Members of a group may be anywhere among the subnets of its side, addresses of the network in any,
  # and so may members of somebody else's group.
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
      # Whether the other side may be elsewhere than in the network, and in which of its subnets it may be. Cut to the
      # shorter of their prefixes, two blocks that overlap are the same.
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

  # The first packet where it leaves and where it arrives, and the answers; but for what the entries above let pass
  # anyway. Own number: where the rule's group stands; 1 more: answers; 2: where the other side stands; 3: handed on by
  # the NAT gateway.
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

  # Extra rules for ICMP: each list on the way has an entry for the message, and one for the answer if there is any. ports
  # is type/code here, -1 for any. Numbers as above; a NAT gateway hands on what leaves the network.
  messages = flatten([
    for rule in local.rules : rule.protocol != local.icmp ? [] : [
      for way in [{
        back    = rule.direction == "in" ? "out" : "in"
        gateway = rule.direction == "out" && rule.own == "private" && rule.outside
        message = rule.ports == "" ? "-1/-1" : strcontains(rule.ports, "/") ? rule.ports : "${rule.ports}/-1"
        # An echo is answered, errors are not.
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

  # What routers say of packets that are too large for their way. Without it large answers never arrive behind a tunnel;
  # where the extra rules fill a list, it is left out.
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

# A subnet gets its list only when that is complete: traffic never meets half of it.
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
