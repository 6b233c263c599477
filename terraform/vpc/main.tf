# The VPC, with subnets by zone, the internet gateway, route tables and the S3 endpoint.
#
# Each private subnet gets its own route table here. The module nat adds the default route.

# In an existing VPC nothing is created, and the outputs pass its ids on.
locals {
  zones = { for name, zone in var.zones : name => zone if var.vpc_id == null }
}

resource "aws_vpc" "main" {
  count = var.vpc_id == null ? 1 : 0

  cidr_block           = var.vpc_cidr
  enable_dns_support   = true
  enable_dns_hostnames = true

  tags = merge(var.tags, { Name = "${var.name}-vpc", "kvstore:role" = "main" })
}

resource "aws_internet_gateway" "main" {
  count = var.vpc_id == null && var.internet_gateway ? 1 : 0

  vpc_id = aws_vpc.main[0].id

  tags = merge(var.tags, { Name = "${var.name}-igw", "kvstore:role" = "main" })
}

resource "aws_subnet" "private" {
  for_each = local.zones

  vpc_id                  = aws_vpc.main[0].id
  availability_zone       = each.key
  cidr_block              = each.value.private_cidr
  map_public_ip_on_launch = false

  tags = merge(var.tags, {
    Name           = "${var.name}-subnet-private-${each.key}"
    "kvstore:role" = "private-${each.key}"
  })
}

resource "aws_subnet" "public" {
  for_each = local.zones

  vpc_id            = aws_vpc.main[0].id
  availability_zone = each.key
  cidr_block        = each.value.public_cidr
  # These subnets hold only NAT gateways, endpoints and the load balancer, which need no automatic public address.
  map_public_ip_on_launch = false

  tags = merge(var.tags, {
    Name           = "${var.name}-subnet-public-${each.key}"
    "kvstore:role" = "public-${each.key}"
  })

  lifecycle {
    # The load balancer must leave a subnet before it can be deleted. Without this, Terraform uses the opposite order.
    create_before_destroy = true
  }
}

resource "aws_route_table" "public" {
  count = var.vpc_id == null ? 1 : 0

  vpc_id = aws_vpc.main[0].id

  tags = merge(var.tags, { Name = "${var.name}-rtb-public", "kvstore:role" = "public" })
}

resource "aws_route" "public" {
  count = var.vpc_id == null && var.internet_gateway ? 1 : 0

  route_table_id         = aws_route_table.public[0].id
  destination_cidr_block = "0.0.0.0/0"
  gateway_id             = aws_internet_gateway.main[0].id
}

resource "aws_route_table_association" "public" {
  for_each = local.zones

  subnet_id      = aws_subnet.public[each.key].id
  route_table_id = aws_route_table.public[0].id
}

resource "aws_route_table" "private" {
  for_each = local.zones

  vpc_id = aws_vpc.main[0].id

  tags = merge(var.tags, {
    Name           = "${var.name}-rtb-private-${each.key}"
    "kvstore:role" = "private-${each.key}"
  })
}

resource "aws_route_table_association" "private" {
  for_each = local.zones

  subnet_id      = aws_subnet.private[each.key].id
  route_table_id = aws_route_table.private[each.key].id
}

# Routes to connected networks, in every route table.
resource "aws_route" "joined_public" {
  for_each = { for route in var.routes : route.destination => route.target }

  route_table_id            = aws_route_table.public[0].id
  destination_cidr_block    = each.key
  vpc_peering_connection_id = startswith(each.value, "pcx-") ? each.value : null
  transit_gateway_id        = startswith(each.value, "tgw-") ? each.value : null
  gateway_id                = startswith(each.value, "vgw-") ? each.value : null
}

resource "aws_route" "joined_private" {
  for_each = {
    for pair in setproduct(keys(var.zones), [for route in var.routes : "${route.destination} ${route.target}"]) :
    "${pair[0]}/${split(" ", pair[1])[0]}" => {
      zone = pair[0], destination = split(" ", pair[1])[0], target = split(" ", pair[1])[1]
    }
  }

  route_table_id            = aws_route_table.private[each.value.zone].id
  destination_cidr_block    = each.value.destination
  vpc_peering_connection_id = startswith(each.value.target, "pcx-") ? each.value.target : null
  transit_gateway_id        = startswith(each.value.target, "tgw-") ? each.value.target : null
  gateway_id                = startswith(each.value.target, "vgw-") ? each.value.target : null
}

# Artifacts are downloaded through the endpoint, because NAT gateways charge per byte.
resource "aws_vpc_endpoint" "s3" {
  count = var.vpc_id == null ? 1 : 0

  vpc_id            = aws_vpc.main[0].id
  vpc_endpoint_type = "Gateway"
  # The name is the same in China, where only interface endpoints have other names.
  service_name = "com.amazonaws.${var.region}.s3"
  # The route tables are listed here, because an endpoint that lost its last one would look like an unused endpoint.
  route_table_ids = [for table in aws_route_table.private : table.id]

  tags = merge(var.tags, { Name = "${var.name}-vpce-s3", "kvstore:role" = "s3" })
}
