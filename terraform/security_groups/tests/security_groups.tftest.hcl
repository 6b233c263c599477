# Every rule of the reference network, and extra rules.

mock_provider "aws" {}

variables {
  name         = "kvstore-dev"
  tags         = { "kvstore:cluster" = "kvstore-dev" }
  vpc_id       = "vpc-1"
  vpc_cidr     = "10.0.0.0/16"
  ports        = { api = 8080, peer = 7946, gossip = 7947 }
  client_cidrs = ["0.0.0.0/0"]
}

run "the_reference_rules_and_no_other" {
  assert {
    condition = toset(keys(aws_vpc_security_group_ingress_rule.main)) == toset([
      "lb/in/icmp/3-4/0.0.0.0/0",
      "lb/in/tcp/8080/0.0.0.0/0",
      "monitoring/in/tcp/9090/10.0.0.0/16",
      "monitoring/in/tcp/9100/10.0.0.0/16",
      "nodes/in/tcp/7946/nodes",
      "nodes/in/tcp/8080/10.0.0.0/16",
      "nodes/in/udp/7947/nodes",
    ])
    error_message = "what may come in"
  }
  assert {
    condition     = toset(keys(aws_vpc_security_group_egress_rule.main)) == toset([for group in ["lb", "monitoring", "nodes"] : "${group}/out/all/0.0.0.0/0"])
    error_message = "what may go out"
  }
  assert {
    condition = alltrue([
      for rule in [aws_vpc_security_group_ingress_rule.main["nodes/in/tcp/7946/nodes"]] :
      rule.referenced_security_group_id == aws_security_group.main["nodes"].id && rule.security_group_id == aws_security_group.main["nodes"].id &&
      rule.cidr_ipv4 == null && rule.from_port == 7946 && rule.to_port == 7946 && rule.ip_protocol == "tcp" && rule.description == "replication between nodes"
    ])
    error_message = "peers are the group's own members"
  }
  assert {
    condition     = aws_vpc_security_group_ingress_rule.main["lb/in/tcp/8080/0.0.0.0/0"].tags["Name"] == "kvstore-dev-sgr-lb-in-tcp-8080-0.0.0.0-0"
    error_message = "a rule's name is what it says"
  }
  assert {
    condition     = alltrue([for rule in aws_vpc_security_group_egress_rule.main : rule.ip_protocol == "-1" && rule.from_port == null && rule.description == "everything out"])
    error_message = "all packets have no ports"
  }
}

run "groups" {
  assert {
    condition = { for role, group in aws_security_group.main : role => [group.name, group.description] } == {
      lb         = ["kvstore-dev-sg-lb", "kvstore-dev: the load balancer"]
      monitoring = ["kvstore-dev-sg-monitoring", "kvstore-dev: Prometheus and node exporters"]
      nodes      = ["kvstore-dev-sg-nodes", "kvstore-dev: the machines that hold the data"]
    }
    error_message = "names and descriptions"
  }
  assert {
    condition     = length(aws_default_security_group.main[0].ingress) == 0 && length(aws_default_security_group.main[0].egress) == 0 && aws_default_security_group.main[0].tags["kvstore:role"] == "default"
    error_message = "the network's own group lets nothing pass"
  }
}

run "extra_rules_and_clients" {
  variables {
    client_cidrs = ["192.0.2.0/24", "198.51.100.0/24"]
    rules = [
      { group = "nodes", direction = "in", protocol = "tcp", ports = "9200-9300", peer = "monitoring", description = "a second exporter" },
      { group = "nodes", direction = "out", protocol = "udp", ports = "514", peer = "10.1.0.0/16", description = "syslog" },
    ]
  }
  assert {
    condition = alltrue([
      for rule in [aws_vpc_security_group_ingress_rule.main["nodes/in/tcp/9200-9300/monitoring"]] :
      rule.from_port == 9200 && rule.to_port == 9300 && rule.referenced_security_group_id == aws_security_group.main["monitoring"].id
    ])
    error_message = "a range of ports from a group"
  }
  assert {
    condition     = aws_vpc_security_group_egress_rule.main["nodes/out/udp/514/10.1.0.0/16"].cidr_ipv4 == "10.1.0.0/16"
    error_message = "a port to addresses"
  }
  assert {
    condition     = length(aws_vpc_security_group_ingress_rule.main) == 9 && length(aws_vpc_security_group_egress_rule.main) == 4
    error_message = "one rule for each block of clients, one for each extra"
  }
}

run "a_group_of_others" {
  variables {
    rules = [{ group = "nodes", direction = "in", protocol = "tcp", ports = "22", peer = "sg-0123abcd", description = "bastion" }]
  }
  assert {
    condition = alltrue([
      for rule in [aws_vpc_security_group_ingress_rule.main["nodes/in/tcp/22/sg-0123abcd"]] :
      rule.referenced_security_group_id == "sg-0123abcd" && rule.cidr_ipv4 == null
    ])
    error_message = "it is named by its id"
  }
}

run "nonsense_is_refused" {
  command = plan
  variables {
    rules = [{ group = "world", direction = "in", protocol = "tcp", ports = "22", peer = "0.0.0.0/0", description = "no" }]
  }
  expect_failures = [var.rules]
}
