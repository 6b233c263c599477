# Each host is a case for warnings.yml. `expected` has the start of each warning.
kvnode:
  vars:
    kvstore_address: 192.0.2.11
    kvstore_client_cidrs: [198.51.100.0/24]
    kvstore_monitoring_cidrs: [10.1.0.0/16, "2001:db8::/32"]
    kvstore_firewall_scope: own-ports
  hosts:
    defaults: {expected: []}
    another_role: {firewall_rules: [allow 443], firewall_monitoring: [nagios], expected: []}
    wider_monitoring: {firewall_monitoring: [10.0.0.0/15, "::/0"], expected: []}
    narrower_monitoring:
      firewall_monitoring: [10.1.0.0/17, 10.1.0.0, "2001:db8::/32"]
      expected: [TCP port 8080 (the API) also admits 10.1.0.0/16, TCP port 9100 (node exporter) also admits 10.1.0.0/16]
    no_monitoring:
      firewall_monitoring: []
      kvstore_client_cidrs: [0.0.0.0/0]
      expected:
        - TCP port 8080 (the API) also admits 2001:db8::/32
        - TCP port 9100 (node exporter) also admits 10.1.0.0/16, 2001:db8::/32
    fewer_rules:
      firewall_rules:
        - {what: the API, protocol: tcp, port: 8080, from: [198.51.100.7]}
        - {what: cluster, protocol: tcp, port: 7000-7999, from: [192.0.2.0/24]}
      expected:
        - UDP port 7947 (gossip) also admits 192.0.2.11
        - TCP port 9100 (node exporter) also admits 10.1.0.0/16, 2001:db8::/32

prometheus:
  vars: {kvstore_host_purpose: prometheus}
  hosts:
    without_scope: {expected: [the nodes have the firewall scope own-ports]}
    with_scope: {kvstore_firewall_scope: host, expected: []}
