---
# Removes what bootstrap.yml installed. The data and its user remain unless kvstore_delete_data is set. The ring is not
# changed: a node that is still in it keeps its place, and can return with the same name and data.
- name: Decommission nodes
  hosts: kvnode
  become: true
  gather_facts: false
  tasks:
    - name: Refuse to remove the whole cluster without confirmation
      ansible.builtin.assert:
        that: ansible_play_hosts_all | length < groups['kvnode'] | length or kvstore_whole_cluster | default(false) | bool
        fail_msg: >-
          This would stop every node of {{ kvstore_cluster }}. Name some (--limit a1), or say that all are meant
          (--extra-vars kvstore_whole_cluster=true). Nothing was changed.
        quiet: true

    - name: Remove the node
      ansible.builtin.import_role:
        name: kvnode
        tasks_from: remove.yml

    # Remove the firewall even if the package manager fails.
    - name: Remove the rest
      block:
        - name: Remove node exporter
          ansible.builtin.import_role:
            name: node_exporter
            tasks_from: remove.yml
          when: kvstore_node_exporter | default(true) | bool
      always:
        - name: Remove the firewall
          ansible.builtin.import_role:
            name: firewall
            tasks_from: remove.yml
          when: kvstore_firewall | default(true) | bool
