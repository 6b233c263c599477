---
# The allowed inbound traffic, modelled on a cluster's security groups in AWS. All other traffic is dropped, except
# replies, ICMP and ssh.
firewall_rules:
  - what: the API
    protocol: tcp
    port: "{{ kvstore_api_port | default(8080) }}"
    # Nodes query each other during a rolling restart, and monitoring hosts read metrics from the API.
    from: "{{ firewall_nodes + kvstore_client_cidrs + firewall_monitoring }}"
  - what: peers
    protocol: tcp
    port: "{{ kvstore_peer_port | default(7946) }}"
    from: "{{ firewall_nodes }}"
  - what: gossip
    protocol: udp
    port: "{{ kvstore_gossip_port | default(7947) }}"
    from: "{{ firewall_nodes }}"
  - what: node exporter
    protocol: tcp
    port: 9100
    from: "{{ firewall_monitoring }}"
firewall_nodes: "{{ groups['kvnode'] | map('extract', hostvars, 'kvstore_address') | list }}"
firewall_monitoring: "{{ hostvars[groups['kvnode'] | first].kvstore_monitoring_cidrs | default([]) }}"

# sshd's ports are open to everyone. The port that Ansible connects to may be forwarded to another.
firewall_ssh_ports: "{{ host_ssh_ports or [ansible_port | default(22)] }}"
# Rules for the host's other services, in the format of firewall_rules.
firewall_more_rules: "{{ kvstore_firewall_more_rules | default([]) }}"

# The host reverts new rules after this many seconds, unless Ansible has reconnected by then.
firewall_trial_seconds: 120
