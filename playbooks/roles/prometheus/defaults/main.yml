---
# The scrape targets and credentials. The defaults come from the first node of the inventory. Release 0.5.0 had these
# names without the prefix.
kvstore_prometheus_node: "{{ prometheus_node if prometheus_node.kvstore_ca_file is defined else hostvars[groups['kvnode'] | first] }}"
kvstore_prometheus_cluster: "{{ prometheus_cluster | default(kvstore_prometheus_node.kvstore_cluster) }}"
kvstore_prometheus_ca_file: "{{ prometheus_ca_file | default(kvstore_prometheus_node.kvstore_ca_file) }}"
# A file on the control machine with a token of the role metrics or read.
kvstore_prometheus_token_file: "{{ prometheus_token_file | default(kvstore_prometheus_node.kvstore_read_token_file) }}"
kvstore_prometheus_api_port: "{{ prometheus_api_port | default(kvstore_prometheus_node.kvstore_api_port | default(8080)) }}"
kvstore_prometheus_node_exporter: "{{ prometheus_node_exporter | default(kvstore_prometheus_node.kvstore_node_exporter | default(true)) }}"
# host:port of each Alertmanager. Without any, alerts appear only in Prometheus.
kvstore_prometheus_alertmanagers: "{{ kvstore_alertmanagers | default(prometheus_alertmanagers | default([]) | select('string') | list) }}"

# A Prometheus that somebody else has configured keeps its configuration, and is neither started nor reloaded.
kvstore_prometheus_is_foreign: "{{ 'prometheus' in kvstore_host_foreign }}"
# In check mode the package of a new host is not installed.
kvstore_prometheus_is_managed: >-
  {{ not kvstore_prometheus_is_foreign | bool and not (ansible_check_mode and 'prometheus' in kvstore_host_missing) }}
