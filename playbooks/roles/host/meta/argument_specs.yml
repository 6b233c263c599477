---
argument_specs:
  main:
    short_description: Check that a host can be set up, and download its packages
    options:
      kvstore_listen_address:
        type: str
        description: The address to bind if NAT translates kvstore_address.
      kvstore_own_volume:
        type: bool
        description: Whether the node needs a volume for its data. By default it does once it has had one.
      kvstore_data_dir:
        type: str
        default: /var/lib/kvnode/data
        description: The directory of the node's data, which holds nothing else.
      kvstore_firewall:
        type: bool
        default: true
        description: Whether to install the firewall.
      kvstore_firewall_scope:
        type: str
        choices: [host, own-ports]
        default: host
        description: Whether the firewall closes all other ports of the host, or guards only those of kvstore.
      kvstore_node_exporter:
        type: bool
        default: true
        description: Whether to install the node exporter on a host that has none.
      kvstore_package_patience:
        type: int
        default: 600
        description: Seconds to wait for a locked package manager.
