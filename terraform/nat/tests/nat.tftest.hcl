# Each zone's NAT gateway and default route.

mock_provider "aws" {}

variables {
  name                = "kvstore-dev"
  tags                = { "kvstore:cluster" = "kvstore-dev" }
  internet_gateway_id = "igw-1"
  zones = {
    us-east-1a = { public_subnet_id = "subnet-a", private_route_table_id = "rtb-a" }
    us-east-1b = { public_subnet_id = "subnet-b", private_route_table_id = "rtb-b" }
  }
}

run "no_zone_needs_another" {
  assert {
    condition = alltrue([
      for zone, route in aws_route.private :
      route.nat_gateway_id == aws_nat_gateway.main[zone].id && route.route_table_id == var.zones[zone].private_route_table_id &&
      aws_nat_gateway.main[zone].subnet_id == var.zones[zone].public_subnet_id && aws_nat_gateway.main[zone].allocation_id == aws_eip.main[zone].id
    ])
    error_message = "route, gateway, address and subnet are of one zone"
  }
  assert {
    condition     = length(aws_nat_gateway.main) == 2 && length(distinct([for address in aws_eip.main : address.id])) == 2
    error_message = "one gateway and one address for each zone"
  }
  assert {
    condition     = aws_eip.main["us-east-1a"].tags["Name"] == "kvstore-dev-eip-us-east-1a" && aws_nat_gateway.main["us-east-1b"].tags["Name"] == "kvstore-dev-nat-us-east-1b" && aws_nat_gateway.main["us-east-1b"].tags["kvstore:role"] == "us-east-1b"
    error_message = "names follow the scheme, the zone is the role"
  }
}

run "a_zone_that_comes_changes_no_other" {
  variables {
    zones = {
      us-east-1a = { public_subnet_id = "subnet-a", private_route_table_id = "rtb-a" }
      us-east-1b = { public_subnet_id = "subnet-b", private_route_table_id = "rtb-b" }
      us-east-1c = { public_subnet_id = "subnet-c", private_route_table_id = "rtb-c" }
    }
  }
  assert {
    condition     = alltrue([for zone in ["us-east-1a", "us-east-1b"] : aws_nat_gateway.main[zone].id == run.no_zone_needs_another.nat_gateway_ids[zone]])
    error_message = "the others keep their gateways"
  }
}
