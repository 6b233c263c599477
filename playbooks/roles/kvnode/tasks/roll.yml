---
# Restarts one node of a rolling restart, once the cluster can spare it.
- name: Find the node's address
  ansible.builtin.import_tasks: listening.yml

- name: Wait until the cluster can spare the node
  ansible.builtin.import_tasks: in_sync.yml

- name: Restart the node
  ansible.builtin.import_tasks: restart.yml
