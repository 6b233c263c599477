---
argument_specs:
  main:
    short_description: Install a Prometheus that monitors the nodes, after the role host
    options:
      kvstore_alertmanagers:
        type: list
        elements: str
        description: The host and port of each Alertmanager.
      kvstore_prometheus_token_file:
        type: path
        description: A file on the control machine with a token of the role metrics or read. By default, kvstore_read_token_file.
      kvstore_firewall_scope:
        type: str
        choices: [host, own-ports]
        default: host
        description: Whether the firewall closes all other ports of this host. It does not follow the nodes' setting.
