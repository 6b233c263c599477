# Names, addresses and tags of the network, by zone.

mock_provider "aws" {}

variables {
  name     = "kvstore-dev"
  tags     = { Project = "kvstore", "kvstore:cluster" = "kvstore-dev" }
  region   = "us-east-1"
  vpc_cidr = "10.0.0.0/16"
  zones = {
    us-east-1a = { private_cidr = "10.0.0.0/19", public_cidr = "10.0.96.0/19" }
    us-east-1b = { private_cidr = "10.0.32.0/19", public_cidr = "10.0.128.0/19" }
  }
}

run "everything_by_zone" {
  assert {
    condition = alltrue([
      for kind in [aws_subnet.private, aws_subnet.public, aws_route_table.private, aws_route_table_association.public, aws_route_table_association.private] :
      toset(keys(kind)) == toset(["us-east-1a", "us-east-1b"])
    ])
    error_message = "each zone has both subnets, its table, and what ties them together"
  }
  assert {
    condition     = aws_subnet.public["us-east-1b"].cidr_block == "10.0.128.0/19" && aws_subnet.private["us-east-1b"].availability_zone == "us-east-1b"
    error_message = "a subnet has its own zone's addresses"
  }
  assert {
    condition     = !anytrue([for subnet in concat(values(aws_subnet.private), values(aws_subnet.public)) : subnet.map_public_ip_on_launch])
    error_message = "no subnet gives public addresses away"
  }
  assert {
    condition     = aws_vpc.main[0].enable_dns_hostnames && aws_vpc.main[0].enable_dns_support
    error_message = "names are resolved"
  }
}

run "names_and_tags" {
  assert {
    condition = aws_subnet.private["us-east-1a"].tags == tomap({
      Project           = "kvstore"
      "kvstore:cluster" = "kvstore-dev"
      Name              = "kvstore-dev-subnet-private-us-east-1a"
      "kvstore:role"    = "private-us-east-1a"
    })
    error_message = "the common tags, Name and role, nothing else"
  }
  assert {
    condition = [for one in [aws_vpc.main[0], aws_internet_gateway.main[0], aws_route_table.public[0], aws_vpc_endpoint.s3[0]] : one.tags["Name"]] == [
      "kvstore-dev-vpc", "kvstore-dev-igw", "kvstore-dev-rtb-public", "kvstore-dev-vpce-s3",
    ]
    error_message = "names follow the scheme"
  }
}

run "only_public_subnets_route_to_the_internet_gateway" {
  assert {
    condition     = aws_route.public[0].gateway_id == aws_internet_gateway.main[0].id && aws_route.public[0].route_table_id == aws_route_table.public[0].id
    error_message = "the public table routes to the internet gateway"
  }
  assert {
    condition     = aws_vpc_endpoint.s3[0].route_table_ids == toset([for table in aws_route_table.private : table.id]) && aws_vpc_endpoint.s3[0].service_name == "com.amazonaws.us-east-1.s3"
    error_message = "private subnets reach S3 by the endpoint"
  }
}

run "the_endpoint_in_china" {
  command = plan
  variables {
    region = "cn-north-1"
  }
  assert {
    condition     = aws_vpc_endpoint.s3[0].service_name == "com.amazonaws.cn-north-1.s3"
    error_message = "the gateway endpoint has the same name there"
  }
}

run "host_bits_are_refused" {
  command = plan
  variables {
    vpc_cidr = "10.0.0.1/16"
  }
  expect_failures = [var.vpc_cidr]
}
