---
# Restarts the nodes one after the other, so that clients do not notice. Between two nodes the cluster must be in sync
# again; kvctl says whether it is (kvstore_gate), or the nodes do. One that does not come back ends it.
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
