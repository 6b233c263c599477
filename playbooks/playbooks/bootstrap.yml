---
# Ansible looks here for kvstore.cluster.bootstrap.
- name: Run bootstrap.yml
  ansible.builtin.import_playbook: ../bootstrap.yml
