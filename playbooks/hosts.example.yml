# An inventory of three hosts in three zones. Copy it and enter your hosts. README.md leads to all variables.
kvnode:
  hosts:
    a1: {ansible_host: 192.0.2.11, kvstore_zone: a}
    b1: {ansible_host: 192.0.2.12, kvstore_zone: b}
    c1: {ansible_host: 192.0.2.13, kvstore_zone: c}

# Only for prometheus.yml. To share a node's host, list that node here.
prometheus:
  hosts:
    watch: {ansible_host: 192.0.2.20}

all:
  vars:
    # root, or a user with passwordless sudo.
    ansible_user: root
    # Without keepalives, a host that goes silent holds up the whole play.
    ansible_ssh_extra_args: -o ServerAliveInterval=5 -o ServerAliveCountMax=3

    kvstore_cluster: shop
    kvstore_node: "{{ inventory_hostname }}"
    # Nodes and clients use this address. ssh uses ansible_host, which may differ.
    kvstore_address: "{{ ansible_host }}"
    kvstore_client_cidrs: [192.0.2.0/24]
    kvstore_monitoring_cidrs: [192.0.2.20/32]
    # The firewall guards only kvstore's ports, also on the Prometheus host. `host` closes all other ports too, except ssh.
    kvstore_firewall_scope: own-ports

    kvstore_program_file: "{{ inventory_dir }}/kvnode"
    # One directory per node, created by `kvnode make-credentials`.
    kvstore_credentials: "{{ inventory_dir }}/credentials/{{ inventory_hostname }}"
    kvstore_ca_file: "{{ kvstore_credentials }}/ca.pem"
    kvstore_certificate_file: "{{ kvstore_credentials }}/node.pem"
    kvstore_key_file: "{{ kvstore_credentials }}/node.key"
    kvstore_keyring_file: "{{ kvstore_credentials }}/gossip.key"
    kvstore_tokens_file: "{{ kvstore_credentials }}/tokens"
    kvstore_read_token_file: "{{ inventory_dir }}/credentials/read.token"
