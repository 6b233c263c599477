---
argument_specs:
  main:
    short_description: Install and start a node, after the role host and the binary
    options: &options
      kvstore_node:
        type: str
        required: true
        description: The name of the node.
      kvstore_zone:
        type: str
        required: true
        description: The failure domain of the node.
      kvstore_address:
        type: str
        required: true
        description: The IPv4 address for nodes and clients.
      kvstore_program_file:
        type: path
        required: true
        description: The kvnode binary, on the control machine.
      kvstore_program_sha256:
        type: str
        description: The checksum that the binary must have.
      kvstore_ca_file:
        type: path
        required: true
        description: The CA certificate, on the control machine.
      kvstore_certificate_file:
        type: path
        required: true
        description: The node's certificate, on the control machine.
      kvstore_key_file:
        type: path
        required: true
        description: The node's private key, on the control machine.
      kvstore_keyring_file:
        type: path
        required: true
        description: The gossip keyring, on the control machine.
      kvstore_tokens_file:
        type: path
        required: true
        description: The token hashes, on the control machine.
      kvstore_api_certificate_file:
        type: path
        description: A certificate from another CA for the API port.
      kvstore_api_key_file:
        type: path
        description: The key of that certificate.
      kvstore_api_port:
        type: int
        default: 8080
        description: The TCP port of the API.
      kvstore_peer_port:
        type: int
        default: 7946
        description: The TCP port for peers.
      kvstore_gossip_port:
        type: int
        default: 7947
        description: The UDP port for gossip.
      kvstore_replicas:
        type: int
        default: 3
        description: The number of copies of each key. It cannot change after the ring is formed.
      kvstore_partitions:
        type: int
        default: 256
        description: The number of partitions. It cannot change after the ring is formed.
      kvstore_join:
        type: list
        elements: str
        description: The host and peer port of each seed. By default, all other nodes.
      kvstore_settings:
        type: dict
        description: Additional settings for kvnode.toml.
      kvstore_restart:
        type: bool
        default: false
        description: Whether to restart all nodes with pending changes at once.
      kvstore_start_patience:
        type: int
        default: 120
        description: Seconds to wait for a node to start, and for the first ring.
      kvstore_wait_for_ring:
        type: bool
        default: true
        description: Whether bootstrap.yml fails if the nodes form no ring.
  inputs:
    short_description: Check the variables and credentials before a host is changed
    options: *options
