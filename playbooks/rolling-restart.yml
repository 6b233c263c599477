---
# Restarts the nodes one at a time, without an outage. After each node, kvctl (kvstore_gate) or the nodes must confirm
# that the cluster is in sync. The play stops if a node does not come back.
- name: Restart the nodes one after the other
  hosts: kvnode
  become: true
  gather_facts: false
  serial: 1
  any_errors_fatal: true
  tasks:
    - name: Restart the node
      ansible.builtin.import_role:
        name: kvnode
        tasks_from: roll.yml
