# The reference network: a new VPC over three zones, each with a public and a private subnet, a NAT gateway and a node,
# behind a public load balancer. Every value is the default. To see the resources and their cost:
#   kvctl cluster plan -f docs/examples/aws.yaml
provider: aws
project: kvstore
environment: dev
region: us-east-1
vpc_cidr: 10.0.0.0/16
zones: [us-east-1a, us-east-1b, us-east-1c]
instance_type: m6i.large
# Who may reach the load balancer. Narrow this to your clients.
client_cidrs: [0.0.0.0/0]
