---
# Ansible looks here for kvstore.cluster.upgrade.
- name: Run upgrade.yml
  ansible.builtin.import_playbook: ../upgrade.yml
