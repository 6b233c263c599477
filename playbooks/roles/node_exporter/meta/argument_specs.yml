---
argument_specs:
  main:
    short_description: Install the node exporter, after the role host
    options:
      kvstore_node_exporter_address:
        type: str
        description: The address and port to listen on. By default, port 9100 of the node.
