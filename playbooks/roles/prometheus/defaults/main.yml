---
# The scrape targets and credentials. The defaults come from the first node of the inventory.
prometheus_node: "{{ hostvars[groups['kvnode'] | first] }}"
prometheus_cluster: "{{ prometheus_node.kvstore_cluster }}"
prometheus_ca_file: "{{ prometheus_node.kvstore_ca_file }}"
# A file on the control machine with a token of the role metrics or read.
prometheus_token_file: "{{ prometheus_node.kvstore_read_token_file }}"
prometheus_api_port: "{{ prometheus_node.kvstore_api_port | default(8080) }}"
prometheus_node_exporter: "{{ prometheus_node.kvstore_node_exporter | default(true) }}"
# host:port of each Alertmanager. Without any, alerts appear only in Prometheus.
prometheus_alertmanagers: "{{ kvstore_alertmanagers | default([]) }}"
