# The paths that the load balancer forwards, and its behaviour without a certificate.

mock_provider "aws" {
  mock_resource "aws_lb" {
    defaults = { arn = "arn:aws:elasticloadbalancing:us-east-1:123456789012:loadbalancer/app/kvstore-dev-alb/1" }
  }
  mock_resource "aws_lb_target_group" {
    defaults = { arn = "arn:aws:elasticloadbalancing:us-east-1:123456789012:targetgroup/kvstore-dev-tg-nodes/1" }
  }
  mock_resource "aws_lb_listener" {
    defaults = { arn = "arn:aws:elasticloadbalancing:us-east-1:123456789012:listener/app/kvstore-dev-alb/1/1" }
  }
  mock_resource "aws_acm_certificate" {
    defaults = { arn = "arn:aws:acm:us-east-1:123456789012:certificate/imported" }
  }
}

variables {
  name              = "kvstore-dev"
  tags              = { "kvstore:cluster" = "kvstore-dev" }
  vpc_id            = "vpc-1"
  public_subnet_ids = { us-east-1a = "subnet-1", us-east-1b = "subnet-2" }
  security_group_id = "sg-1"
  port              = 8080
  tls_policy        = "ELBSecurityPolicy-TLS13-1-2-2021-06"
}

run "without_a_certificate_it_listens_nowhere" {
  assert {
    condition     = length(aws_lb_listener.main) == 0 && output.listener_arn == null
    error_message = "nothing is served in the clear"
  }
}

run "only_the_key_value_paths_are_handed_on" {
  variables {
    certificate_arn = "arn:aws:acm:us-east-1:123456789012:certificate/1"
  }
  assert {
    condition = alltrue([
      for listener in aws_lb_listener.main :
      listener.port == 8080 && listener.protocol == "HTTPS" && listener.ssl_policy == var.tls_policy && listener.certificate_arn == var.certificate_arn &&
      listener.default_action[0].fixed_response[0].status_code == "404" && listener.tags["Name"] == "kvstore-dev-listener-main-8080" && listener.tags["kvstore:role"] == "main/8080"
    ])
    error_message = "TLS on the api port, 404 for everything else"
  }
  assert {
    condition = alltrue([
      for rule in aws_lb_listener_rule.main :
      one(rule.condition).path_pattern[0].values == toset(["/v1/batch", "/v1/kv*", "/v1/terraform/*"]) && rule.priority == 1 && rule.tags["kvstore:role"] == "main/8080/1"
    ])
    error_message = "the admin paths are not among them"
  }
  assert {
    condition     = aws_lb.main.name == "kvstore-dev-alb" && !aws_lb.main.internal && aws_lb.main.drop_invalid_header_fields && aws_lb.main.idle_timeout == 60 && aws_lb.main.subnets == toset(["subnet-1", "subnet-2"])
    error_message = "in the public subnets"
  }
  assert {
    condition = alltrue([
      for check in aws_lb_target_group.nodes.health_check :
      check.path == "/readyz" && check.protocol == "HTTPS" && check.interval == 10 && check.timeout == 5 && check.healthy_threshold == 2 && check.unhealthy_threshold == 2
    ]) && aws_lb_target_group.nodes.name == "kvstore-dev-tg-nodes" && tostring(aws_lb_target_group.nodes.deregistration_delay) == "35"
    error_message = "a node is out within 20 s and has 35 s to finish"
  }
  assert {
    condition     = length(aws_acm_certificate.lb) == 0
    error_message = "nothing is imported where there is one"
  }
}

run "a_certificate_is_imported" {
  variables {
    certificate_files = { certificate = "tests/made-up-certificate", key = "tests/made-up-key" }
  }
  assert {
    condition     = aws_acm_certificate.lb["lb"].tags["Name"] == "kvstore-dev-cert-lb" && aws_lb_listener.main["8080"].certificate_arn == aws_acm_certificate.lb["lb"].arn
    error_message = "and used"
  }
}

run "a_name_leads_to_it" {
  variables {
    alias = { zone = "Z0123", name = "kv.example.com" }
  }
  assert {
    condition     = one(aws_route53_record.alias["kv.example.com"].alias).name == aws_lb.main.dns_name && aws_lb.main.tags["kvstore:alias"] == "Z0123/kv.example.com"
    error_message = "and its tag says where"
  }
}

run "one_zone_is_refused" {
  command = plan
  variables {
    public_subnet_ids = { us-east-1a = "subnet-1" }
  }
  expect_failures = [var.public_subnet_ids]
}

run "old_tls_is_refused" {
  command = plan
  variables {
    tls_policy = "ELBSecurityPolicy-2016-08"
  }
  expect_failures = [var.tls_policy]
}
