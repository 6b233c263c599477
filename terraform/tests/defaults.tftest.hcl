# The root module's plan with a mock provider: by default, with nodes, and with one zone.

mock_provider "aws" {
  mock_data "aws_caller_identity" {
    defaults = { account_id = "123456789012" }
  }
  mock_data "aws_ssm_parameter" {
    defaults = { insecure_value = "ami-0123456789abcdef0" }
  }
}

run "the_reference_network" {
  command = plan

  assert {
    condition     = output.cluster == "kvstore-dev" && output.account == "123456789012"
    error_message = "project-environment is the cluster's name"
  }
  assert {
    condition     = length(module.alb) == 1 && length(output.node_addresses) == 0
    error_message = "three zones have a load balancer; without nodes there are no machines"
  }
  assert {
    condition     = output.artifact_bucket == "kvstore-dev-artifacts-123456789012-us-east-1"
    error_message = "the bucket's name holds account and region"
  }
  # A check warns that the load balancer has no listener.
  expect_failures = [check.listener]
}

run "with_nodes" {
  command = plan

  variables {
    certificate_arn = "arn:aws:acm:us-east-1:123456789012:certificate/1"
    zones = {
      us-east-1a = { private_cidr = "10.0.0.0/19", public_cidr = "10.0.96.0/19", nodes = { a1 = "10.0.0.11", a2 = "10.0.0.12", a10 = "10.0.0.20" }, position = 2 }
      us-east-1b = { private_cidr = "10.0.32.0/19", public_cidr = "10.0.128.0/19", nodes = { b1 = "10.0.32.11" }, position = 10 }
      us-east-1c = { private_cidr = "10.0.64.0/19", public_cidr = "10.0.160.0/19", nodes = { c1 = "10.0.64.11" } }
    }
    artifact = { path = "tests/made-up-binary", sha256 = "b0e76ff73bda4879cbe86fd7040b54dda54b7dfd96a4f2c0724c07814da7fefd" }
    secrets = {
      "ca.pem"                    = "tests/made-up-secret"
      "gossip-keyring"            = "tests/made-up-secret"
      "tokens"                    = "tests/made-up-secret"
      "nodes/a1/certificate.pem"  = "tests/made-up-secret"
      "nodes/a1/key.pem"          = "tests/made-up-secret"
      "nodes/a2/certificate.pem"  = "tests/made-up-secret"
      "nodes/a2/key.pem"          = "tests/made-up-secret"
      "nodes/a10/certificate.pem" = "tests/made-up-secret"
      "nodes/a10/key.pem"         = "tests/made-up-secret"
      "nodes/b1/certificate.pem"  = "tests/made-up-secret"
      "nodes/b1/key.pem"          = "tests/made-up-secret"
      "nodes/c1/certificate.pem"  = "tests/made-up-secret"
      "nodes/c1/key.pem"          = "tests/made-up-secret"
    }
  }

  assert {
    condition     = join(" ", local.nodes[*].name) == "c1 a1 a2 a10 b1"
    error_message = "zones go by position, then by name; nodes by number"
  }
  assert {
    condition     = output.node_addresses["a10"] == "10.0.0.20" && length(output.node_addresses) == 5
    error_message = "each node has the address that was asked for"
  }
}

run "one_zone_has_no_load_balancer" {
  command = plan

  variables {
    zones = { us-east-1a = { private_cidr = "10.0.0.0/19", public_cidr = "10.0.96.0/19" } }
  }

  assert {
    condition     = length(module.alb) == 0 && output.load_balancer_dns_name == null
    error_message = "the cloud makes no load balancer in a single zone"
  }
}

run "extra_rules_of_one_port_and_of_several" {
  command = plan

  variables {
    certificate_arn = "arn:aws:acm:us-east-1:123456789012:certificate/1"
    rules = [
      { group = "nodes", direction = "in", protocol = "tcp", ports = "9400", peer = "monitoring", description = "metrics" },
      { group = "monitoring", direction = "in", protocol = "tcp", ports = "9200-9300", peer = "10.1.0.0/16", description = "backups" },
    ]
  }

  assert {
    condition     = length(var.rules) == 2
    error_message = "one port is a range of one"
  }
}

run "another_part_of_the_world" {
  command = plan

  variables {
    region          = "cn-north-1"
    account         = "210987654321"
    certificate_arn = "arn:aws-cn:acm:cn-north-1:210987654321:certificate/1"
    zones = {
      cn-north-1a = { private_cidr = "10.0.0.0/19", public_cidr = "10.0.96.0/19" }
      cn-north-1b = { private_cidr = "10.0.32.0/19", public_cidr = "10.0.128.0/19" }
    }
  }

  assert {
    condition     = local.partition == "aws-cn" && output.account == "210987654321" && local.tags["Region"] == "cn-north-1"
    error_message = "ARNs, account and tags follow the region"
  }
}

run "an_existing_vpc_and_profile_are_used_as_they_are" {
  command = plan

  expect_failures = [check.listener]

  variables {
    vpc_id           = "vpc-0123456789abcdef0"
    instance_profile = "team-nodes"
    load_balancer    = "internal"
    zones = {
      us-east-1a = { private_subnet = "subnet-0000000a" }
      us-east-1b = { private_subnet = "subnet-0000000b" }
      us-east-1c = { private_subnet = "subnet-0000000c" }
    }
  }

  assert {
    condition     = output.vpc_id == "vpc-0123456789abcdef0" && output.public_subnet_ids["us-east-1b"] == "subnet-0000000b"
    error_message = "The existing VPC and subnets are not passed on."
  }

  assert {
    condition     = length(output.network_acl_ids) + length(output.nat_gateway_ids) == 0 && output.log_group_name == null
    error_message = "Something is created in the owner's network."
  }
}

run "without_nat_there_are_endpoints" {
  command = plan

  expect_failures = [check.listener]

  variables {
    nat           = "none"
    load_balancer = "internal"
  }

  assert {
    condition     = length(output.nat_gateway_ids) == 0 && length(module.endpoints.ready) == 3 && module.vpc.internet_gateway_id == "none"
    error_message = "nat = none must replace all gateways with three endpoints."
  }
}
