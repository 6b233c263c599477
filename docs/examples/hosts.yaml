# Three nodes on hosts that also run other services:
#   kvctl cluster up -f docs/examples/hosts.yaml
provider: hosts
cluster: shop
zones:
  - {name: a, hosts: [192.0.2.11]}
  - {name: b, hosts: [192.0.2.12]}
  - name: c
    hosts:
      - {address: 192.0.2.13, ssh_host: db3.example.com}
ssh: {user: admin}
client_cidrs: [192.0.2.0/24]
monitoring_cidrs: [192.0.2.20/32]
firewall_scope: own-ports
data_dir: /var/mnt/fast/kvnode
