# A trial cluster that fits a new AWS account: 4 of its 5 vCPUs, and an instance type that the free plan allows.
# It costs about 0.13 USD an hour, 92 a month. It stops serving while either node is down, and `replicas` cannot be
# raised later, so create another cluster for production.
#   kvctl cluster up -f docs/examples/aws-new-account.yaml
provider: aws
environment: trial
region: us-east-1
# A load balancer needs two zones. If the account may not create one, ask AWS Support, or use one zone, where clients
# must reach the VPC privately: set `zones: [us-east-1a]` and `nodes_per_zone: 2`.
zones: [us-east-1a, us-east-1b]
replicas: 2
accept_zone_outage: true
instance_type: t3.small
volume_gib: 10
nat: single
# Who may reach the load balancer. Narrow this to your own address.
client_cidrs: [0.0.0.0/0]
