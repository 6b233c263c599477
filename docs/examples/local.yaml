# Six nodes in three zones on this machine:
#   kvctl cluster up -f docs/examples/local.yaml
provider: local
cluster: demo
zones: [a, b, c]
nodes_per_zone: 2
# Not the default ports, so that it can run beside the cluster of the quick start.
ports: {api: 18080, peer: 17946, gossip: 17947}
