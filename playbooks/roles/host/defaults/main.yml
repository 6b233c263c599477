---
# The inputs of inspect.sh.
host_is_node: true
host_wants: >-
  {{ 'firewall' if kvstore_firewall | default(true) | bool else '' }}
  {{ ('exporter' if kvstore_node_exporter | default(true) | bool else '') if host_is_node else 'prometheus' }}
host_arguments:
  - wants={{ host_wants }}
  - address={{ kvstore_address if host_is_node else '' }}
  - listen={{ kvstore_listen_address | default('') }}
  - dialed={{ ansible_host | default(inventory_hostname) }}
  - tcp={{ kvstore_api_port | default(8080) }} {{ kvstore_peer_port | default(7946) }}
  - udp={{ kvstore_gossip_port | default(7947) }}
  - own_volume={{ kvstore_own_volume | bool | lower if kvstore_own_volume is defined else '' }}

# The results of inspect.sh, which all roles use.
host_problems: "{{ host_inspection.stdout | regex_findall('(?m)^problem=(.*[!-~])') }}"
host_warnings: "{{ host_inspection.stdout | regex_findall('(?m)^warning=(.*[!-~])') }}"
host_missing: "{{ host_inspection.stdout | regex_findall('(?m)^install=(.*[!-~])') }}"
host_ssh_ports: "{{ host_inspection.stdout | regex_findall('(?m)^ssh_port=([0-9]+)') }}"
host_listen_address: "{{ host_inspection.stdout | regex_findall('(?m)^listen=(.*[!-~])') | join }}"
# none, mounted or late.
host_volume: "{{ host_inspection.stdout | regex_findall('(?m)^volume=([a-z]+)') | join }}"
# present, the name of its package, or empty if it is skipped.
host_exporter: "{{ host_inspection.stdout | regex_findall('(?m)^exporter=(.*[!-~])') | join }}"

# Seconds to wait for another process to release the package manager, and for a data volume to appear.
host_package_patience: "{{ kvstore_package_patience | default(600) }}"
host_volume_patience: "{{ kvstore_start_patience | default(120) }}"
