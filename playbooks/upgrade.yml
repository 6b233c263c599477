---
# Upgrades the nodes to kvstore_program_file, one at a time. Run it again after an interruption: it skips upgraded
# nodes. If a node does not start with the new binary, it is rolled back and the play stops.
- name: Copy the binary to all hosts
  hosts: kvnode
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Install the program
      ansible.builtin.import_role:
        name: kvnode
        tasks_from: program.yml

- name: Upgrade the nodes one at a time
  hosts: kvnode
  become: true
  gather_facts: false
  serial: 1
  any_errors_fatal: true
  tasks:
    - name: Upgrade the node
      ansible.builtin.import_role:
        name: kvnode
        tasks_from: upgrade.yml
