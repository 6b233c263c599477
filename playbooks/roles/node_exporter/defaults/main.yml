---
# The listen address. The firewall decides who may connect.
node_exporter_address: "{{ host_listen_address }}:9100"
