# For each zone: an Elastic IP, a NAT gateway in the public subnet, and the private subnet's default route.
#
# Unless single_zone is set, no zone depends on another to reach the internet.

locals {
  gateways = toset(var.single_zone == null ? keys(var.zones) : [var.single_zone])
}

resource "aws_eip" "main" {
  for_each = local.gateways

  domain = "vpc"

  tags = merge(var.tags, { Name = "${var.name}-eip-${each.key}", "kvstore:role" = each.key })

  # An Elastic IP in use prevents detaching the internet gateway, so it must be destroyed first.
  depends_on = [var.internet_gateway_id, var.ready]
}

# No create_before_destroy: two gateways cannot share an Elastic IP, and others may have allowlisted this one.
resource "aws_nat_gateway" "main" {
  for_each = local.gateways

  allocation_id = aws_eip.main[each.key].id
  subnet_id     = var.zones[each.key].public_subnet_id

  tags = merge(var.tags, { Name = "${var.name}-nat-${each.key}", "kvstore:role" = each.key })

  depends_on = [var.internet_gateway_id]
}

resource "aws_route" "private" {
  for_each = var.zones

  route_table_id         = each.value.private_route_table_id
  destination_cidr_block = "0.0.0.0/0"
  nat_gateway_id         = aws_nat_gateway.main[coalesce(var.single_zone, each.key)].id
}
