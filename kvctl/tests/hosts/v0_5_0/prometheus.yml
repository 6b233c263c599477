---
# Installs Prometheus, with alert rules for the inventory's nodes, on the hosts of the group prometheus.
- name: Set up monitoring
  hosts: prometheus
  become: true
  gather_facts: false
  force_handlers: true
  vars:
    host_is_node: false
  tasks:
    - name: Check the host
      ansible.builtin.import_role:
        name: host

    - name: Install and configure Prometheus
      ansible.builtin.import_role:
        name: prometheus

    - name: Configure the firewall
      ansible.builtin.include_role:
        name: firewall
      vars:
        firewall_rules:
          - {what: Prometheus, protocol: tcp, port: 9090, from: "{{ firewall_monitoring }}"}
      when: kvstore_firewall | default(true) | bool
