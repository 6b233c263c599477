---
# The listen address. The firewall decides who may connect.
kvstore_node_exporter_address: "{{ node_exporter_address | default(kvstore_host_listen_address ~ ':9100') }}"
