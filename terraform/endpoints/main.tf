# The interface endpoints that replace NAT gateways. SSM agents since 3.3.40 need no ec2messages.

resource "aws_security_group" "main" {
  count = var.enabled ? 1 : 0

  vpc_id      = var.vpc_id
  name        = "${var.name}-sg-endpoints"
  description = "${var.name}: the VPC endpoints"

  tags = merge(var.tags, { Name = "${var.name}-sg-endpoints", "kvstore:role" = "endpoints" })
}

resource "aws_vpc_security_group_ingress_rule" "https" {
  count = var.enabled ? 1 : 0

  security_group_id            = aws_security_group.main[0].id
  ip_protocol                  = "tcp"
  from_port                    = 443
  to_port                      = 443
  referenced_security_group_id = var.nodes_group_id
  description                  = "HTTPS from nodes"

  tags = merge(var.tags, { Name = "${var.name}-sgr-endpoints-in-tcp-443-nodes", "kvstore:role" = "endpoints/in/tcp/443/nodes" })
}

resource "aws_vpc_endpoint" "main" {
  for_each = toset(var.enabled ? concat(["ssm", "ssmmessages", "ec2"], var.metrics ? ["monitoring"] : [], var.kms ? ["kms"] : []) : [])

  vpc_id              = var.vpc_id
  vpc_endpoint_type   = "Interface"
  service_name        = "${each.key == "ec2" && startswith(var.region, "cn-") ? "cn." : ""}com.amazonaws.${var.region}.${each.key}"
  subnet_ids          = values(var.subnet_ids)
  security_group_ids  = [aws_security_group.main[0].id]
  private_dns_enabled = true

  tags = merge(var.tags, { Name = "${var.name}-vpce-${each.key}", "kvstore:role" = each.key })

  depends_on = [aws_vpc_security_group_ingress_rule.https, var.ready]
}
