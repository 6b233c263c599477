# Three nodes behind an internal load balancer, in a VPC whose subnets and routes kvctl leaves unchanged.
# Replace the ids, or let kvctl find the subnets:
#   kvctl cluster init --vpc vpc-0123456789abcdef0
provider: aws
region: us-east-1
vpc_id: vpc-0123456789abcdef0
load_balancer: internal
client_cidrs: [172.20.8.0/22]
zones:
  - {name: us-east-1a, private_subnet: subnet-0aaaaaaaaaaaaaaaa}
  - {name: us-east-1b, private_subnet: subnet-0bbbbbbbbbbbbbbbb}
  - {name: us-east-1c, private_subnet: subnet-0cccccccccccccccc}
