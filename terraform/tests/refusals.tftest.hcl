# Invalid settings are rejected before anything is planned. There is one run for each reason.

variables {
  certificate_arn = "arn:aws:acm:us-east-1:123456789012:certificate/1"
}

mock_provider "aws" {
  mock_data "aws_caller_identity" {
    defaults = { account_id = "123456789012" }
  }
  mock_data "aws_ssm_parameter" {
    defaults = { insecure_value = "ami-0123456789abcdef0" }
  }
}

run "a_project_that_is_no_name" {
  command = plan

  variables {
    project = "Kvstore"
  }

  expect_failures = [var.project]
}

run "a_project_that_ends_in_a_hyphen" {
  command = plan

  variables {
    project = "kv-"
  }

  expect_failures = [var.project]
}

run "a_project_that_the_cloud_keeps" {
  command = plan

  variables {
    project = "aws"
  }

  expect_failures = [var.project]
}

run "names_too_long_for_the_load_balancer" {
  command = plan

  variables {
    project = "kvstore-for-everybody"
  }

  expect_failures = [var.project]
}

run "an_environment_with_a_hyphen" {
  command = plan

  variables {
    environment = "de-v"
  }

  expect_failures = [var.environment]
}

run "a_region_that_is_none" {
  command = plan

  variables {
    region          = "us-east-12"
    certificate_arn = null
    zones           = { us-east-12a = { private_cidr = "10.0.0.0/19", public_cidr = "10.0.96.0/19" } }
  }

  expect_failures = [var.region]
}

run "an_account_that_is_none" {
  command = plan

  variables {
    account = "1234"
  }

  expect_failures = [var.account]
}

run "a_network_with_host_bits" {
  command = plan

  variables {
    vpc_cidr = "10.0.0.1/16"
  }

  expect_failures = [var.vpc_cidr]
}

run "a_network_too_wide" {
  command = plan

  variables {
    vpc_cidr = "10.0.0.0/15"
  }

  expect_failures = [var.vpc_cidr]
}

run "a_network_that_is_loopback" {
  command = plan

  variables {
    vpc_cidr = "127.0.0.0/16"
    zones    = { us-east-1a = { private_cidr = "127.0.0.0/19", public_cidr = "127.0.96.0/19" } }
  }

  expect_failures = [var.vpc_cidr]
}

run "no_zone" {
  command = plan

  variables {
    zones = {}
  }

  expect_failures = [var.zones]
}

run "a_zone_of_another_region" {
  command = plan

  variables {
    zones = {
      us-east-1a = { private_cidr = "10.0.0.0/19", public_cidr = "10.0.96.0/19" }
      us-east-1b = { private_cidr = "10.0.32.0/19", public_cidr = "10.0.128.0/19" }
      eu-west-1c = { private_cidr = "10.0.64.0/19", public_cidr = "10.0.160.0/19" }
    }
  }

  expect_failures = [var.zones]
}

run "a_subnet_with_host_bits" {
  command = plan

  variables {
    zones = {
      us-east-1a = { private_cidr = "10.0.0.1/19", public_cidr = "10.0.96.0/19" }
      us-east-1b = { private_cidr = "10.0.32.0/19", public_cidr = "10.0.128.0/19" }
      us-east-1c = { private_cidr = "10.0.64.0/19", public_cidr = "10.0.160.0/19" }
    }
  }

  expect_failures = [var.zones]
}

run "a_subnet_outside_the_network" {
  command = plan

  variables {
    zones = {
      us-east-1a = { private_cidr = "10.1.0.0/19", public_cidr = "10.0.96.0/19" }
      us-east-1b = { private_cidr = "10.0.32.0/19", public_cidr = "10.0.128.0/19" }
      us-east-1c = { private_cidr = "10.0.64.0/19", public_cidr = "10.0.160.0/19" }
    }
  }

  expect_failures = [var.zones]
}

run "a_public_subnet_too_small" {
  command = plan

  variables {
    zones = {
      us-east-1a = { private_cidr = "10.0.0.0/19", public_cidr = "10.0.96.0/28" }
      us-east-1b = { private_cidr = "10.0.32.0/19", public_cidr = "10.0.128.0/19" }
      us-east-1c = { private_cidr = "10.0.64.0/19", public_cidr = "10.0.160.0/19" }
    }
  }

  expect_failures = [var.zones]
}

run "subnets_that_overlap" {
  command = plan

  variables {
    zones = {
      us-east-1a = { private_cidr = "10.0.32.0/20", public_cidr = "10.0.96.0/19" }
      us-east-1b = { private_cidr = "10.0.32.0/19", public_cidr = "10.0.128.0/19" }
      us-east-1c = { private_cidr = "10.0.64.0/19", public_cidr = "10.0.160.0/19" }
    }
  }

  expect_failures = [var.zones]
}

run "a_node_named_after_another_zone" {
  command = plan

  variables {
    zones = {
      us-east-1a = { private_cidr = "10.0.0.0/19", public_cidr = "10.0.96.0/19", nodes = { b1 = "10.0.0.11" } }
      us-east-1b = { private_cidr = "10.0.32.0/19", public_cidr = "10.0.128.0/19", nodes = { b1 = "10.0.32.11" } }
      us-east-1c = { private_cidr = "10.0.64.0/19", public_cidr = "10.0.160.0/19", nodes = { c1 = "10.0.64.11" } }
    }
  }

  expect_failures = [var.zones]
}

run "two_nodes_at_one_address" {
  command = plan

  variables {
    zones = {
      us-east-1a = { private_cidr = "10.0.0.0/19", public_cidr = "10.0.96.0/19", nodes = { a1 = "10.0.0.11", a2 = "10.0.0.11" } }
      us-east-1b = { private_cidr = "10.0.32.0/19", public_cidr = "10.0.128.0/19", nodes = { b1 = "10.0.32.11" } }
      us-east-1c = { private_cidr = "10.0.64.0/19", public_cidr = "10.0.160.0/19", nodes = { c1 = "10.0.64.11" } }
    }
  }

  expect_failures = [var.zones]
}

run "a_node_outside_its_subnet" {
  command = plan

  variables {
    zones = {
      us-east-1a = { private_cidr = "10.0.0.0/19", public_cidr = "10.0.96.0/19", nodes = { a1 = "10.0.32.12" } }
      us-east-1b = { private_cidr = "10.0.32.0/19", public_cidr = "10.0.128.0/19", nodes = { b1 = "10.0.32.11" } }
      us-east-1c = { private_cidr = "10.0.64.0/19", public_cidr = "10.0.160.0/19", nodes = { c1 = "10.0.64.11" } }
    }
  }

  expect_failures = [var.zones]
}

run "a_node_at_an_address_that_is_kept" {
  command = plan

  variables {
    zones = {
      us-east-1a = { private_cidr = "10.0.0.0/19", public_cidr = "10.0.96.0/19", nodes = { a1 = "10.0.0.10" } }
      us-east-1b = { private_cidr = "10.0.32.0/19", public_cidr = "10.0.128.0/19", nodes = { b1 = "10.0.32.11" } }
      us-east-1c = { private_cidr = "10.0.64.0/19", public_cidr = "10.0.160.0/19", nodes = { c1 = "10.0.64.11" } }
    }
  }

  expect_failures = [var.zones]
}

run "a_node_at_the_broadcast_address" {
  command = plan

  variables {
    zones = {
      us-east-1a = { private_cidr = "10.0.0.0/19", public_cidr = "10.0.96.0/19", nodes = { a1 = "10.0.31.255" } }
      us-east-1b = { private_cidr = "10.0.32.0/19", public_cidr = "10.0.128.0/19", nodes = { b1 = "10.0.32.11" } }
      us-east-1c = { private_cidr = "10.0.64.0/19", public_cidr = "10.0.160.0/19", nodes = { c1 = "10.0.64.11" } }
    }
  }

  expect_failures = [var.zones]
}

run "a_zone_without_a_node" {
  command = plan

  variables {
    zones = {
      us-east-1a = { private_cidr = "10.0.0.0/19", public_cidr = "10.0.96.0/19", nodes = { a1 = "10.0.0.11" } }
      us-east-1b = { private_cidr = "10.0.32.0/19", public_cidr = "10.0.128.0/19", nodes = { b1 = "10.0.32.11", b2 = "10.0.32.12" } }
      us-east-1c = { private_cidr = "10.0.64.0/19", public_cidr = "10.0.160.0/19" }
    }
  }

  expect_failures = [var.zones]
}

run "fewer_nodes_than_replicas" {
  command = plan

  variables {
    zones = {
      us-east-1a = { private_cidr = "10.0.0.0/19", public_cidr = "10.0.96.0/19", nodes = { a1 = "10.0.0.11" } }
      us-east-1b = { private_cidr = "10.0.32.0/19", public_cidr = "10.0.128.0/19", nodes = { b1 = "10.0.32.11" } }
      us-east-1c = { private_cidr = "10.0.64.0/19", public_cidr = "10.0.160.0/19", nodes = { c1 = "10.0.64.11" } }
    }
    replicas           = 4
    accept_zone_outage = true
    secrets            = { "ca.pem" = "tests/made-up-secret", "gossip-keyring" = "tests/made-up-secret", "tokens" = "tests/made-up-secret", "nodes/a1/certificate.pem" = "tests/made-up-secret", "nodes/a1/key.pem" = "tests/made-up-secret", "nodes/b1/certificate.pem" = "tests/made-up-secret", "nodes/b1/key.pem" = "tests/made-up-secret", "nodes/c1/certificate.pem" = "tests/made-up-secret", "nodes/c1/key.pem" = "tests/made-up-secret" }
    artifact           = { path = "tests/made-up-binary", sha256 = "b0e76ff73bda4879cbe86fd7040b54dda54b7dfd96a4f2c0724c07814da7fefd" }
  }

  expect_failures = [var.replicas]
}

run "a_layout_that_loses_its_quorum_with_a_zone" {
  command = plan

  variables {
    zones = {
      us-east-1a = { private_cidr = "10.0.0.0/19", public_cidr = "10.0.96.0/19", nodes = { a1 = "10.0.0.11", a2 = "10.0.0.12" } }
      us-east-1b = { private_cidr = "10.0.32.0/19", public_cidr = "10.0.128.0/19", nodes = { b1 = "10.0.32.11" } }
    }
    secrets  = { "ca.pem" = "tests/made-up-secret", "gossip-keyring" = "tests/made-up-secret", "tokens" = "tests/made-up-secret", "nodes/a1/certificate.pem" = "tests/made-up-secret", "nodes/a1/key.pem" = "tests/made-up-secret", "nodes/a2/certificate.pem" = "tests/made-up-secret", "nodes/a2/key.pem" = "tests/made-up-secret", "nodes/b1/certificate.pem" = "tests/made-up-secret", "nodes/b1/key.pem" = "tests/made-up-secret" }
    artifact = { path = "tests/made-up-binary", sha256 = "b0e76ff73bda4879cbe86fd7040b54dda54b7dfd96a4f2c0724c07814da7fefd" }
  }

  expect_failures = [var.replicas]
}

run "five_replicas_in_zones_of_three_one_one" {
  command = plan

  variables {
    zones = {
      us-east-1a = { private_cidr = "10.0.0.0/19", public_cidr = "10.0.96.0/19", nodes = { a1 = "10.0.0.11", a2 = "10.0.0.12", a3 = "10.0.0.13" } }
      us-east-1b = { private_cidr = "10.0.32.0/19", public_cidr = "10.0.128.0/19", nodes = { b1 = "10.0.32.11" } }
      us-east-1c = { private_cidr = "10.0.64.0/19", public_cidr = "10.0.160.0/19", nodes = { c1 = "10.0.64.11" } }
    }
    replicas = 5
    secrets  = { "ca.pem" = "tests/made-up-secret", "gossip-keyring" = "tests/made-up-secret", "tokens" = "tests/made-up-secret", "nodes/a1/certificate.pem" = "tests/made-up-secret", "nodes/a1/key.pem" = "tests/made-up-secret", "nodes/a2/certificate.pem" = "tests/made-up-secret", "nodes/a2/key.pem" = "tests/made-up-secret", "nodes/a3/certificate.pem" = "tests/made-up-secret", "nodes/a3/key.pem" = "tests/made-up-secret", "nodes/b1/certificate.pem" = "tests/made-up-secret", "nodes/b1/key.pem" = "tests/made-up-secret", "nodes/c1/certificate.pem" = "tests/made-up-secret", "nodes/c1/key.pem" = "tests/made-up-secret" }
    artifact = { path = "tests/made-up-binary", sha256 = "b0e76ff73bda4879cbe86fd7040b54dda54b7dfd96a4f2c0724c07814da7fefd" }
  }

  expect_failures = [var.replicas]
}

run "partitions_that_are_no_power_of_two" {
  command = plan

  variables {
    partitions = 100
  }

  expect_failures = [var.partitions]
}

run "a_port_that_needs_privileges" {
  command = plan

  variables {
    ports = { api = 443 }
  }

  expect_failures = [var.ports]
}

run "a_port_for_outgoing_connections" {
  command = plan

  variables {
    ports = { gossip = 40000 }
  }

  expect_failures = [var.ports]
}

run "one_port_for_api_and_peers" {
  command = plan

  variables {
    ports = { api = 7946 }
  }

  expect_failures = [var.ports]
}

run "the_port_of_the_node_exporter" {
  command = plan

  variables {
    ports = { peer = 9100 }
  }

  expect_failures = [var.ports]
}

run "no_clients" {
  command = plan

  variables {
    client_cidrs = []
  }

  expect_failures = [var.client_cidrs]
}

run "clients_with_host_bits" {
  command = plan

  variables {
    client_cidrs = ["192.0.2.1/24"]
  }

  expect_failures = [var.client_cidrs]
}

run "clients_that_overlap" {
  command = plan

  variables {
    client_cidrs = ["192.0.2.0/24", "192.0.2.128/25"]
  }

  expect_failures = [var.client_cidrs]
}

run "a_rule_of_no_group" {
  command = plan

  variables {
    rules = [{ group = "everybody", direction = "in", protocol = "tcp", ports = "9200", peer = "10.1.0.0/16", description = "why" }]
  }

  expect_failures = [var.rules]
}

run "a_rule_without_direction" {
  command = plan

  variables {
    rules = [{ group = "nodes", direction = "both", protocol = "tcp", ports = "9200", peer = "10.1.0.0/16", description = "why" }]
  }

  expect_failures = [var.rules]
}

run "a_rule_with_ports_backwards" {
  command = plan

  variables {
    rules = [{ group = "nodes", direction = "in", protocol = "tcp", ports = "9300-9200", peer = "10.1.0.0/16", description = "why" }]
  }

  expect_failures = [var.rules]
}

run "a_rule_with_a_port_too_high" {
  command = plan

  variables {
    rules = [{ group = "nodes", direction = "in", protocol = "tcp", ports = "70000", peer = "10.1.0.0/16", description = "why" }]
  }

  expect_failures = [var.rules]
}

run "a_rule_whose_peer_has_host_bits" {
  command = plan

  variables {
    rules = [{ group = "nodes", direction = "in", protocol = "tcp", ports = "9200", peer = "10.1.0.1/16", description = "why" }]
  }

  expect_failures = [var.rules]
}

run "a_rule_without_a_reason" {
  command = plan

  variables {
    rules = [{ group = "nodes", direction = "in", protocol = "tcp", ports = "9200", peer = "10.1.0.0/16", description = "" }]
  }

  expect_failures = [var.rules]
}

run "a_rule_that_opens_the_peers_to_the_world" {
  command = plan

  variables {
    rules = [{ group = "nodes", direction = "in", protocol = "tcp", ports = "7000-8000", peer = "0.0.0.0/0", description = "why" }]
  }

  expect_failures = [var.rules]
}

run "a_certificate_of_another_region" {
  command = plan

  variables {
    certificate_arn = "arn:aws:acm:eu-west-1:123456789012:certificate/1"
  }

  expect_failures = [var.certificate_arn]
}

run "an_instance_type_that_is_none" {
  command = plan

  variables {
    instance_type = "large"
  }

  expect_failures = [var.instance_type]
}

run "an_image_that_is_none" {
  command = plan

  variables {
    image = "debian"
  }

  expect_failures = [var.image]
}

run "a_volume_too_large" {
  command = plan

  variables {
    volume_gib = 65537
  }

  expect_failures = [var.volume_gib]
}

run "a_route_to_no_network" {
  command = plan

  variables {
    routes = [{ destination = "172.16.0.0/12", target = "eni-01234567" }]
  }

  expect_failures = [var.routes]
}

run "a_tag_of_the_cluster" {
  command = plan

  variables {
    tags = { managedby = "mine" }
  }

  expect_failures = [var.tags]
}

run "an_existing_vpc_without_subnets" {
  command = plan

  variables {
    vpc_id = "vpc-0123456789abcdef0"
  }

  expect_failures = [var.zones]
}

run "a_nat_gateway_in_an_existing_vpc" {
  command = plan

  variables {
    vpc_id = "vpc-0123456789abcdef0"
    nat    = "single"
    zones  = { us-east-1a = { private_subnet = "subnet-0000000a" } }
  }

  expect_failures = [var.vpc_id]
}

run "a_profile_by_its_arn" {
  command = plan

  variables {
    instance_profile = "arn:aws:iam::123456789012:instance-profile/nodes"
  }

  expect_failures = [var.instance_profile]
}
