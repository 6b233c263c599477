# Every entry of both network ACLs, by ACL, direction and rule number.

mock_provider "aws" {}

variables {
  name               = "kvstore-dev"
  tags               = { "kvstore:cluster" = "kvstore-dev" }
  vpc_id             = "vpc-1"
  vpc_cidr           = "10.0.0.0/16"
  private_subnet_ids = { us-east-1a = "subnet-1", us-east-1b = "subnet-2" }
  public_subnet_ids  = { us-east-1a = "subnet-3", us-east-1b = "subnet-4" }
  ports              = { api = 8080, peer = 7946, gossip = 7947 }
  client_cidrs       = ["0.0.0.0/0"]
}

run "the_reference_entries_and_no_other" {
  assert {
    condition = { for key, entry in aws_network_acl_rule.main : key => "${entry.protocol} ${entry.from_port}-${entry.to_port} ${entry.cidr_block}" if entry.protocol != "1" } == {
      "private/in/200"  = "6 8080-8080 10.0.0.0/16"
      "private/in/210"  = "6 7946-7946 10.0.0.0/16"
      "private/in/220"  = "17 7947-7947 10.0.0.0/16"
      "private/in/230"  = "6 9090-9090 10.0.0.0/16"
      "private/in/240"  = "6 9100-9100 10.0.0.0/16"
      "private/in/400"  = "6 32768-60999 0.0.0.0/0"
      "private/in/410"  = "17 32768-60999 0.0.0.0/0"
      "private/out/220" = "17 7947-7947 10.0.0.0/16"
      "private/out/300" = "6 443-443 0.0.0.0/0"
      "private/out/310" = "17 123-123 0.0.0.0/0"
      "private/out/320" = "17 53-53 0.0.0.0/0"
      "private/out/330" = "6 53-53 0.0.0.0/0"
      "private/out/400" = "6 1024-65535 10.0.0.0/16"
      "public/in/100"   = "6 8080-8080 0.0.0.0/0"
      "public/in/300"   = "6 443-443 10.0.0.0/16"
      "public/in/310"   = "17 123-123 10.0.0.0/16"
      "public/in/320"   = "17 53-53 10.0.0.0/16"
      "public/in/330"   = "6 53-53 10.0.0.0/16"
      "public/in/400"   = "6 1024-65535 0.0.0.0/0"
      "public/in/410"   = "17 1024-65535 0.0.0.0/0"
      "public/out/300"  = "6 443-443 0.0.0.0/0"
      "public/out/310"  = "17 123-123 0.0.0.0/0"
      "public/out/320"  = "17 53-53 0.0.0.0/0"
      "public/out/330"  = "6 53-53 0.0.0.0/0"
      "public/out/400"  = "6 1024-65535 0.0.0.0/0"
      "public/out/410"  = "17 1024-65535 10.0.0.0/16"
    }
    error_message = "what passes, and nothing else"
  }
  assert {
    condition = { for key, entry in aws_network_acl_rule.main : key => [entry.icmp_type, entry.icmp_code, entry.cidr_block] if entry.protocol == "1" } == {
      for list in ["private/in", "private/out", "public/in", "public/out"] : "${list}/420" => [3, 4, "0.0.0.0/0"]
    }
    error_message = "what routers say of packets that are too large"
  }
  assert {
    condition     = alltrue([for key, entry in aws_network_acl_rule.main : entry.rule_action == "allow" && entry.egress == strcontains(key, "/out/")])
    error_message = "every entry allows, in the direction that its key says"
  }
}

run "each_subnet_has_its_list" {
  assert {
    condition = alltrue(concat(
      [for one in aws_network_acl_association.private : one.network_acl_id == aws_network_acl.main["private"].id],
      [for one in aws_network_acl_association.public : one.network_acl_id == aws_network_acl.main["public"].id],
    ))
    error_message = "private subnets the private one, public ones the public"
  }
  assert {
    condition     = aws_network_acl_association.public["us-east-1b"].subnet_id == "subnet-4" && aws_network_acl.main["public"].tags["Name"] == "kvstore-dev-acl-public"
    error_message = "by zone, with its name"
  }
}

run "extra_rules_get_what_the_lists_do_not_let_pass_anyway" {
  command = plan
  variables {
    client_cidrs = ["192.0.2.0/24", "198.51.100.0/24"]
    rules = [
      { group = "nodes", direction = "in", protocol = "tcp", ports = "9200-9300", peer = "monitoring", description = "a second exporter" },
      { group = "lb", direction = "out", protocol = "udp", ports = "514", peer = "10.1.0.0/16", description = "syslog" },
      { group = "nodes", direction = "in", protocol = "tcp", ports = "80", peer = "10.0.0.0/16", description = "from anywhere in the network" },
      { group = "nodes", direction = "in", protocol = "udp", ports = "161", peer = "monitoring", description = "SNMP" },
      { group = "nodes", direction = "in", protocol = "tcp", ports = "9200", peer = "10.1.0.0/16", description = "from elsewhere" },
      { group = "nodes", direction = "out", protocol = "tcp", ports = "25", peer = "203.0.113.0/24", description = "mail" },
      { group = "nodes", direction = "out", protocol = "tcp", ports = "26", peer = "0.0.0.0/0", description = "mail, too" },
    ]
  }
  assert {
    condition = {
      for key, one in aws_network_acl_rule.main :
      key => "${one.protocol} ${one.from_port}-${one.to_port} ${one.cidr_block}" if one.rule_number >= 500
      } == {
      "private/in/500"  = "6 9200-9300 10.0.0.0/16"
      "public/out/510"  = "17 514-514 10.1.0.0/16"
      "private/in/520"  = "6 80-80 10.0.0.0/16"
      "private/out/522" = "6 80-80 10.0.0.0/16"
      "public/out/522"  = "6 80-80 10.0.0.0/16"
      "private/in/530"  = "17 161-161 10.0.0.0/16"
      "private/out/531" = "17 1024-65535 10.0.0.0/16"
      "private/out/532" = "17 161-161 10.0.0.0/16"
      "private/in/540"  = "6 9200-9200 10.1.0.0/16"
      "private/out/541" = "6 1024-65535 10.1.0.0/16"
      "private/out/550" = "6 25-25 203.0.113.0/24"
      "public/in/552"   = "6 25-25 10.0.0.0/16"
      "public/out/553"  = "6 25-25 203.0.113.0/24"
      "private/out/560" = "6 26-26 0.0.0.0/0"
      "private/in/562"  = "6 26-26 10.0.0.0/16"
      "public/in/562"   = "6 26-26 10.0.0.0/16"
      "public/out/563"  = "6 26-26 0.0.0.0/0"
    }
    error_message = "the first packet where it leaves and where it arrives, and the answers"
  }
  assert {
    condition     = aws_network_acl_rule.main["public/in/101"].cidr_block == "198.51.100.0/24"
    error_message = "clients from 100 on"
  }
}

run "icmp_passes_each_list_and_is_answered" {
  command = plan
  variables {
    rules = [
      { group = "nodes", direction = "out", protocol = "icmp", ports = "", peer = "203.0.113.0/24", description = "ping and more" },
      { group = "nodes", direction = "in", protocol = "icmp", ports = "8/0", peer = "monitoring", description = "ping" },
      { group = "lb", direction = "in", protocol = "icmp", ports = "3", peer = "198.51.100.0/24", description = "what cannot be reached" },
    ]
  }
  assert {
    condition = {
      for key, one in aws_network_acl_rule.main : key => "${one.icmp_type}/${one.icmp_code} ${one.cidr_block}" if one.rule_number >= 500
      } == {
      "private/out/500" = "-1/-1 203.0.113.0/24"
      "private/in/501"  = "-1/-1 203.0.113.0/24"
      "public/in/502"   = "-1/-1 10.0.0.0/16"
      "public/out/501"  = "-1/-1 10.0.0.0/16"
      "public/out/503"  = "-1/-1 203.0.113.0/24"
      "public/in/501"   = "-1/-1 203.0.113.0/24"
      "private/in/510"  = "8/0 10.0.0.0/16"
      "private/out/511" = "0/0 10.0.0.0/16"
      "private/out/512" = "8/0 10.0.0.0/16"
      "private/in/511"  = "0/0 10.0.0.0/16"
      "public/in/520"   = "3/-1 198.51.100.0/24"
    }
    error_message = "the message where it leaves and where it arrives, and the answer"
  }
}

run "a_full_list_leaves_out_what_routers_say" {
  command = plan
  variables {
    rules = concat(
      [
        for port in range(200, 206) :
        { group = "nodes", direction = "in", protocol = "udp", ports = tostring(port), peer = "10.0.0.0/16", description = "more" }
      ],
      [{ group = "nodes", direction = "in", protocol = "tcp", ports = "9200", peer = "10.1.0.0/16", description = "one more" }],
    )
  }
  assert {
    condition     = [for key in keys(aws_network_acl_rule.main) : key if endswith(key, "/420")] == ["private/in/420", "public/in/420", "public/out/420"]
    error_message = "all but the list that is full"
  }
  assert {
    condition     = length([for key in keys(aws_network_acl_rule.main) : key if startswith(key, "private/out/")]) == 19
    error_message = "the extra rules have its places"
  }
}

run "too_many_entries_for_one_list" {
  command = plan
  variables {
    rules = [
      for port in range(200, 208) :
      { group = "nodes", direction = "in", protocol = "udp", ports = tostring(port), peer = "10.0.0.0/16", description = "more" }
    ]
  }
  expect_failures = [aws_network_acl.main["private"]]
}
