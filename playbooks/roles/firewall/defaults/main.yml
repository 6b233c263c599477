---
# The allowed inbound traffic, modelled on a cluster's security groups in AWS. A host has one set of rules, whichever
# playbook writes it, so they follow from its groups and from what is installed there.
kvstore_firewall_own_rules: >-
  {{ (kvstore_firewall_node_rules if kvstore_host_is_node | bool else [])
  + ([kvstore_firewall_exporter_rule] if kvstore_firewall_covers_exporter | bool else [])
  + ([kvstore_firewall_prometheus_rule] if kvstore_firewall_covers_prometheus | bool else []) }}
kvstore_firewall_node_rules:
  - what: the API
    protocol: tcp
    port: "{{ kvstore_api_port | default(8080) }}"
    # Nodes query each other during a rolling restart, and monitoring hosts read metrics from the API.
    from: "{{ kvstore_firewall_nodes + kvstore_client_cidrs + kvstore_firewall_monitoring }}"
    to: "{{ kvstore_host_listen_address }}"
  - what: peers
    protocol: tcp
    port: "{{ kvstore_peer_port | default(7946) }}"
    from: "{{ kvstore_firewall_nodes }}"
    to: "{{ kvstore_host_listen_address }}"
  - what: gossip
    protocol: udp
    port: "{{ kvstore_gossip_port | default(7947) }}"
    from: "{{ kvstore_firewall_nodes }}"
    to: "{{ kvstore_host_listen_address }}"
kvstore_firewall_exporter_rule: {what: node exporter, protocol: tcp, port: 9100, from: "{{ kvstore_firewall_monitoring }}"}
kvstore_firewall_prometheus_rule: {what: Prometheus, protocol: tcp, port: 9090, from: "{{ kvstore_firewall_monitoring }}"}

# With the scope own-ports a rule also closes its port to everyone else, so the host's own services get none.
kvstore_firewall_is_whole_host: "{{ kvstore_firewall_scope | default('host') == 'host' }}"
kvstore_firewall_covers_exporter: >-
  {{ kvstore_host_is_node | bool and (kvstore_firewall_is_whole_host | bool or kvstore_host_exporter | length > 0
  or 'exporter' in kvstore_host_installed | difference(kvstore_host_foreign)) }}
kvstore_firewall_covers_prometheus: >-
  {{ (kvstore_host_purpose == 'prometheus' or 'prometheus' in group_names or 'prometheus' in kvstore_host_installed)
  and (kvstore_firewall_is_whole_host | bool or 'prometheus' not in kvstore_host_foreign) }}

kvstore_firewall_nodes: >-
  {{ (groups['kvnode'] | map('extract', hostvars, 'kvstore_address') | list) + kvstore_firewall_given_nodes }}
kvstore_firewall_monitoring: >-
  {{ (hostvars[groups['kvnode'] | first].kvstore_monitoring_cidrs | default([])) + kvstore_firewall_given_monitoring }}
kvstore_firewall_given_nodes: "{{ firewall_nodes | select('string') | select('match', kvstore_firewall_address_pattern) | list }}"
kvstore_firewall_given_monitoring: >-
  {{ firewall_monitoring | select('string') | select('match', kvstore_firewall_address_pattern) | list }}
kvstore_firewall_address_pattern: '([0-9.]+|[0-9a-fA-F]*:[0-9a-fA-F:.]+)(/[0-9]+)?$'

# An item of firewall_rules replaces our rule for its port. The first space keeps an empty result a string.
kvstore_firewall_replaced_ports: " {% for rule in kvstore_host_given_rules %}{{ rule.protocol }}/{{ rule.port }} {% endfor %}"
kvstore_firewall_warnings: "{{ lookup('ansible.builtin.template', 'warnings.j2').splitlines() | select | list }}"

# sshd's ports are open to everyone. The port that Ansible connects to may be forwarded to another.
kvstore_firewall_ssh_ports: "{{ firewall_ssh_ports | default(kvstore_host_ssh_ports or [ansible_port | default(22)]) }}"

# The host reverts new rules after this many seconds, unless Ansible has reconnected by then.
kvstore_firewall_trial_seconds: "{{ firewall_trial_seconds | default(120) }}"
