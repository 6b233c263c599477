---
# Saves a support bundle of each node, without secrets, in kvstore_bundles on the control machine. Changes no host.
- name: Collect diagnostics
  hosts: kvnode
  become: true
  gather_facts: false
  tasks:
    - name: Collect
      ansible.builtin.import_role:
        name: kvnode
        tasks_from: collect.yml
