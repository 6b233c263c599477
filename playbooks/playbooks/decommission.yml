---
# Ansible looks here for kvstore.cluster.decommission.
- name: Run decommission.yml
  ansible.builtin.import_playbook: ../decommission.yml
