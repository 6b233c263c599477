---
# Ansible looks here for kvstore.cluster.rolling_restart.
- name: Run rolling-restart.yml
  ansible.builtin.import_playbook: ../rolling-restart.yml
