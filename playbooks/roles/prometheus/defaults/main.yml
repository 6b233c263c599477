---
# The scrape targets and credentials. The defaults come from the first node of the inventory.
kvstore_prometheus_node: "{{ hostvars[groups['kvnode'] | first] }}"
kvstore_prometheus_cluster: "{{ kvstore_prometheus_node.kvstore_cluster }}"
kvstore_prometheus_ca_file: "{{ kvstore_prometheus_node.kvstore_ca_file }}"
# A file on the control machine with a token of the role metrics or read.
kvstore_prometheus_token_file: "{{ kvstore_prometheus_node.kvstore_read_token_file }}"
kvstore_prometheus_api_port: "{{ kvstore_prometheus_node.kvstore_api_port | default(8080) }}"
kvstore_prometheus_node_exporter: "{{ kvstore_prometheus_node.kvstore_node_exporter | default(true) }}"
# host:port of each Alertmanager. Without any, alerts appear only in Prometheus.
kvstore_prometheus_alertmanagers: "{{ kvstore_alertmanagers | default([]) }}"

# A Prometheus that somebody else has configured keeps its configuration, and is neither started nor reloaded.
kvstore_prometheus_is_foreign: "{{ 'prometheus' in kvstore_host_foreign }}"
# In check mode the package of a new host is not installed.
kvstore_prometheus_is_managed: >-
  {{ not kvstore_prometheus_is_foreign | bool and not (ansible_check_mode and 'prometheus' in kvstore_host_missing) }}
