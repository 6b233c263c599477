# The load balancer, with its certificate, target group, listener and rule.
#
# Only the key-value paths are forwarded. All others, including the admin paths, get 404 from the load balancer. Without
# a certificate there is no listener, so nothing is ever served without TLS.

locals {
  port = coalesce(var.client_port, var.port)
  # The listener, keyed by port. Unlike a count, a map keeps the resource's address stable.
  listeners    = var.request_certificate || var.certificate_arn != null || var.certificate_files != null ? { (tostring(local.port)) = "main/${local.port}" } : {}
  certificates = var.certificate_arn == null && var.certificate_files != null ? { lb = var.certificate_files } : {}
  requests     = var.request_certificate ? { lb-acm = var.alias } : {}
  aliases      = var.alias == null ? {} : { (var.alias.name) = var.alias.zone }
}

# ACM renews a requested certificate while the load balancer uses it and the validation record exists.
# An imported certificate's private key is in the state: the write-only private_key_wo needs provider 6.47, and this
# module supports 5.100. To avoid that, import the certificate yourself and give certificate_arn, as kvctl does.
resource "aws_acm_certificate" "lb" {
  for_each = merge(local.certificates, local.requests)

  certificate_body  = var.request_certificate ? null : file(each.value.certificate)
  certificate_chain = try(each.value.chain, null) == null ? null : file(each.value.chain)
  private_key       = var.request_certificate ? null : file(each.value.key)

  domain_name       = var.request_certificate ? each.value.name : null
  validation_method = var.request_certificate ? "DNS" : null
  # kvctl does not search the account's requested RSA certificates for the cluster's tag.
  key_algorithm = var.request_certificate ? "EC_prime256v1" : null

  tags = merge(var.tags, { Name = "${var.name}-cert-${each.key}", "kvstore:role" = each.key })

  lifecycle {
    # A certificate in use cannot be deleted. Its name is only a tag, so the old and the new one can exist together.
    create_before_destroy = true
  }
}

# All of an account's certificates for one name share this record, so kvctl removes it from the state instead of
# destroying it. The key gives the record of another name or zone another address.
resource "aws_route53_record" "validation" {
  for_each = { for role, alias in local.requests : "${alias.zone}/${alias.name}" => role }

  zone_id         = var.alias.zone
  name            = one(aws_acm_certificate.lb[each.value].domain_validation_options).resource_record_name
  type            = "CNAME"
  ttl             = 300
  records         = [one(aws_acm_certificate.lb[each.value].domain_validation_options).resource_record_value]
  allow_overwrite = true

  lifecycle {
    # A new certificate has the same record, but its plan does not know that and would replace it.
    ignore_changes = [name]
  }
}

resource "aws_acm_certificate_validation" "requested" {
  for_each = local.requests

  certificate_arn         = aws_acm_certificate.lb[each.key].arn
  validation_record_fqdns = [for record in aws_route53_record.validation : record.fqdn]
}

resource "aws_lb_target_group" "nodes" {
  vpc_id               = var.vpc_id
  name                 = "${var.name}-tg-nodes"
  target_type          = "instance"
  protocol             = "HTTPS"
  port                 = var.port
  deregistration_delay = 35 # slightly longer than the longest request

  # Two consecutive checks change a target's state, so a failed node is removed within 20 s.
  health_check {
    protocol            = "HTTPS"
    path                = "/readyz"
    matcher             = "200"
    interval            = 10
    timeout             = 5
    healthy_threshold   = 2
    unhealthy_threshold = 2
  }

  tags = merge(var.tags, { Name = "${var.name}-tg-nodes", "kvstore:role" = "nodes" })
}

resource "aws_lb" "main" {
  name                       = "${var.name}-alb"
  load_balancer_type         = "application"
  internal                   = var.internal
  subnets                    = values(var.public_subnet_ids)
  security_groups            = [var.security_group_id]
  drop_invalid_header_fields = true
  idle_timeout               = 60 # a request takes at most 30 s

  # DNS records cannot be tagged, so this tag identifies the load balancer's record.
  tags = merge(
    var.tags,
    { Name = "${var.name}-alb", "kvstore:role" = "main" },
    { for name, zone in local.aliases : "kvstore:alias" => "${zone}/${name}" },
  )

  # AWS checks for an internet gateway when it creates the load balancer.
  depends_on = [var.ready]
}

# An existing record of this name belongs to someone else. The apply fails instead of overwriting it.
resource "aws_route53_record" "alias" {
  for_each = local.aliases

  zone_id = each.value
  name    = each.key
  type    = "A"

  alias {
    name                   = aws_lb.main.dns_name
    zone_id                = aws_lb.main.zone_id
    evaluate_target_health = false # there is no other record to fail over to
  }
}

resource "aws_lb_listener" "main" {
  for_each = local.listeners

  load_balancer_arn = aws_lb.main.arn
  port              = local.port
  protocol          = "HTTPS"
  ssl_policy        = var.tls_policy
  certificate_arn   = var.certificate_arn != null ? var.certificate_arn : one([for certificate in aws_acm_certificate.lb : certificate.arn])

  default_action {
    type = "fixed-response"

    fixed_response {
      content_type = "application/json"
      message_body = "{\"title\":\"There is nothing here\",\"status\":404}"
      status_code  = "404"
    }
  }

  tags = merge(var.tags, { Name = "${var.name}-listener-${replace(each.value, "/", "-")}", "kvstore:role" = each.value })

  # A listener accepts only a certificate that has been issued.
  depends_on = [aws_acm_certificate_validation.requested]
}

resource "aws_lb_listener_rule" "main" {
  for_each = local.listeners

  listener_arn = aws_lb_listener.main[each.key].arn
  priority     = 1

  action {
    type             = "forward"
    target_group_arn = aws_lb_target_group.nodes.arn
  }

  condition {
    path_pattern {
      values = ["/v1/batch", "/v1/kv*", "/v1/terraform/*"]
    }
  }

  tags = merge(var.tags, { Name = "${var.name}-rule-${replace(each.value, "/", "-")}-1", "kvstore:role" = "${each.value}/1" })

  lifecycle {
    # A target group cannot be deleted while a rule refers to it, and its fixed name rules out create_before_destroy.
    # The rule is therefore deleted before the group is replaced, and created again afterwards.
    replace_triggered_by = [aws_lb_target_group.nodes.id]
  }
}
