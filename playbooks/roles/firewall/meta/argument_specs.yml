---
argument_specs:
  main:
    short_description: Install the nftables rules of a host, after the role host
    options:
      kvstore_client_cidrs:
        type: list
        elements: str
        description: The networks that may use the API. A node's host requires it.
      kvstore_monitoring_cidrs:
        type: list
        elements: str
        description: The networks that may read metrics.
      kvstore_firewall_scope:
        type: str
        choices: [host, own-ports]
        default: host
        description: Whether the firewall closes all other ports of the host, or guards only those of kvstore.
      kvstore_firewall_more_rules:
        type: list
        elements: dict
        description: Rules for other services, each with what, protocol, port and from.
      kvstore_firewall_ssh_ports:
        type: list
        elements: raw
        description: The ports that are open to everyone. By default, those that sshd listens on.
      kvstore_firewall_trial_seconds:
        type: int
        default: 120
        description: Seconds after which the host reverts rules that lock Ansible out.
