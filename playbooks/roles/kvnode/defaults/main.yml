---
# A node's settings, derived from the inventory's kvstore_* variables. playbooks/README.md leads to those.
kvnode_name: "{{ kvstore_node }}"
kvnode_zone: "{{ kvstore_zone }}"
kvnode_address: "{{ kvstore_address }}"
# Behind NAT the host does not have that address.
kvnode_listen_address: "{{ kvstore_host_listen_address }}"
kvnode_api_port: "{{ kvstore_api_port | default(8080) }}"
kvnode_peer_port: "{{ kvstore_peer_port | default(7946) }}"
kvnode_gossip_port: "{{ kvstore_gossip_port | default(7947) }}"
kvnode_replicas: "{{ kvstore_replicas | default(3) }}"
kvnode_partitions: "{{ kvstore_partitions | default(256) }}"

# The seed nodes: all other nodes, unless the inventory names some.
kvnode_join: "{{ kvstore_join | default(kvnode_others | map('regex_replace', '$', ':' ~ kvnode_peer_port) | list) }}"
kvnode_others: >-
  {{ groups['kvnode'] | reject('equalto', inventory_hostname) | map('extract', hostvars, 'kvstore_address') | list }}

# The first node of each zone proposes the first ring. That needs all nodes to be up, so more proposers would not help.
# The setting has no effect once a ring exists.
kvnode_names: "{{ groups['kvnode'] | map('extract', hostvars, 'kvstore_node') | list }}"
kvnode_endpoints: >-
  {{ groups['kvnode'] | map('extract', hostvars, 'kvstore_address') | map('regex_replace', '$', ':' ~ kvnode_api_port)
  | list }}
kvnode_first_of_zone: >-
  {{ groups['kvnode'] | map('extract', hostvars) | selectattr('kvstore_zone', 'equalto', kvnode_zone)
  | map(attribute='kvstore_node') | first }}
kvnode_bootstrap: "{{ kvnode_names if kvnode_first_of_zone == kvnode_name else [] }}"

# An optional certificate from another CA for the API port, and its key. Both are files on the control machine.
kvnode_api_certificate_file: "{{ kvstore_api_certificate_file | default('') }}"
kvnode_api_key_file: "{{ kvstore_api_key_file | default('') }}"

# Additional keys for kvnode.toml, for example {cache-size: 1GiB}. `kvnode --help` lists them.
kvnode_settings: "{{ kvstore_settings | default({}) }}"

# The kvnode binary. Its directory on the host is named after its checksum, so that several versions can coexist.
kvnode_program_file: "{{ kvstore_program_file }}"
kvnode_program_sha256: "{{ kvstore_program_sha256 | default(kvnode_local_program.stat.checksum) }}"
# SELinux labels files in /usr/libexec bin_t. From /usr/local/lib (lib_t) the service would stay in systemd's own domain,
# which may not connect to peers.
kvnode_program: "/usr/libexec/kvstore/{{ kvnode_program_sha256 }}/kvnode"

# Restart all nodes whose binary or configuration has changed at the same time, which causes an outage.
# rolling-restart.yml restarts them without one.
kvnode_restart: "{{ kvstore_restart | default(false) }}"
kvnode_was_running: "{{ kvnode_service is defined and kvnode_service is not skipped and kvnode_service is not changed }}"

kvnode_data_dir: "{{ kvstore_data_dir | default('/var/lib/kvnode/data', true) | regex_replace('/$', '') }}"
kvnode_has_default_data_dir: "{{ kvnode_data_dir == '/var/lib/kvnode/data' }}"
# Refuse to start without the volume that holds the data.
kvnode_own_volume: "{{ kvstore_host_volume != 'none' }}"

# Timeouts in seconds for a started node to listen, and for the cluster to be in sync again.
kvnode_start_patience: "{{ kvstore_start_patience | default(120) }}"
kvnode_level_patience: "{{ kvstore_level_patience | default(600) }}"

# A command that runs on the control machine before and after each node's restart, and exits with 0 if the cluster can
# spare the node. Without it, the nodes are queried with the token in the file.
kvnode_gate: "{{ kvstore_gate | default('') }}"
kvnode_read_token_file: "{{ kvstore_read_token_file | default('') }}"

# Whether decommissioning also deletes the data.
kvnode_delete_data: "{{ kvstore_delete_data | default(false) }}"
# The paths where the deletion has left data, each with the reason.
kvnode_kept_data: "{{ dict(kvstore_host_data_result.stdout | default('') | regex_findall('(?m)^kept=(.*?): (.*[!-~])')) }}"
kvnode_is_data_gone: "{{ kvnode_delete_data | bool and kvnode_kept_data | length == 0 }}"

# The directory for support bundles.
kvnode_bundles: "{{ kvstore_bundles | default(kvnode_work_dir | default(playbook_dir) ~ '/bundles') }}"
