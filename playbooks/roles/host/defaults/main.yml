---
# The inputs of inspect.sh and data.sh. A playbook names what it installs: node, prometheus, or nothing.
kvstore_host_purpose: node
kvstore_host_is_node: "{{ kvstore_host_purpose == 'node' or 'kvnode' in group_names }}"
kvstore_host_wants: >-
  {{ kvstore_host_purpose }}
  {{ 'firewall' if kvstore_firewall | default(true) | bool else '' }}
  {{ 'exporter' if kvstore_host_purpose == 'node' and kvstore_node_exporter | default(true) | bool else '' }}
kvstore_host_arguments:
  - wants={{ kvstore_host_wants }}
  - address={{ kvstore_address if kvstore_host_is_node | bool else '' }}
  - listen={{ kvstore_listen_address | default('') }}
  - dialed={{ ansible_host | default(inventory_hostname) }}
  - tcp={{ kvstore_api_port | default(8080) }} {{ kvstore_peer_port | default(7946) }}
  - udp={{ kvstore_gossip_port | default(7947) }}
  - scope={{ kvstore_firewall_scope | default('') }}
  - open={% for rule in kvstore_host_given_rules + kvstore_host_more_rules %}{{ rule.protocol }}/{{ rule.port }} {% endfor %}
kvstore_host_data_arguments:
  - own_volume={{ kvstore_own_volume | bool | lower if kvstore_own_volume is defined else '' }}
  - data_dir={{ kvstore_data_dir | default('') }}
  - patience={{ kvstore_host_volume_patience | int }}

# The operator's firewall rules. Other roles use the names without a prefix too, so only items in our format count.
kvstore_host_given_rules: >-
  {{ firewall_rules | default([], true) | select('mapping') | selectattr('what', 'defined') | selectattr('protocol', 'defined')
  | selectattr('port', 'defined') | selectattr('from', 'defined') | list }}
kvstore_host_more_rules: >-
  {{ kvstore_firewall_more_rules | default([]) + (firewall_more_rules | default([], true) | select('mapping')
  | selectattr('what', 'defined') | selectattr('protocol', 'defined') | selectattr('port', 'defined')
  | selectattr('from', 'defined') | list) }}

# The results of both scripts, which all roles use.
kvstore_host_report: "{{ kvstore_host_inspection.stdout }}\n{{ kvstore_host_data_inspection.stdout | default('') }}"
kvstore_host_problems: "{{ kvstore_host_report | regex_findall('(?m)^problem=(.*[!-~])') }}"
kvstore_host_warnings: "{{ kvstore_host_report | regex_findall('(?m)^warning=(.*[!-~])') }}"
kvstore_host_missing: "{{ kvstore_host_report | regex_findall('(?m)^install=(.*[!-~])') }}"
kvstore_host_ssh_ports: "{{ kvstore_host_report | regex_findall('(?m)^ssh_port=([0-9]+)') }}"
kvstore_host_listen_address: "{{ kvstore_host_report | regex_findall('(?m)^listen=(.*[!-~])') | join }}"
kvstore_host_installed: "{{ kvstore_host_report | regex_findall('(?m)^installed=(.*[!-~])') }}"
kvstore_host_foreign: "{{ kvstore_host_report | regex_findall('(?m)^foreign=(.*[!-~])') }}"
kvstore_host_data_dir: "{{ kvstore_host_report | regex_findall('(?m)^data_dir=(.*[!-~])') | join }}"
kvstore_host_mount_point: "{{ kvstore_host_report | regex_findall('(?m)^mount_point=(.*[!-~])') | join }}"
kvstore_host_prometheus_group: "{{ kvstore_host_report | regex_findall('(?m)^prometheus_group=(.*[!-~])') | join }}"
kvstore_host_has_flushed_rules: "{{ kvstore_host_report is search('(?m)^rules=flushed') }}"
kvstore_host_has_unmounted_volume: "{{ kvstore_host_report is search('(?m)^unmounted=') }}"
# none, mounted or late.
kvstore_host_volume: "{{ kvstore_host_report | regex_findall('(?m)^volume=([a-z]+)') | join }}"
# present, the name of its package, or empty if it is skipped or the host has its own.
kvstore_host_exporter: "{{ kvstore_host_report | regex_findall('(?m)^exporter=(.*[!-~])') | join }}"

# Seconds to wait for another process to release the package manager, and for a data volume to appear.
kvstore_host_package_patience: "{{ kvstore_package_patience | default(600) }}"
kvstore_host_volume_patience: "{{ kvstore_start_patience | default(120) }}"

# An inventory or a play may set these, or refer to them.
firewall_nodes: "{{ groups['kvnode'] | map('extract', hostvars, 'kvstore_address') | list }}" # noqa: var-naming[pattern]
firewall_monitoring: >- # noqa: var-naming[pattern]
  {{ hostvars[groups['kvnode'] | first].kvstore_monitoring_cidrs | default([]) }}
