---
# Ansible looks here for kvstore.cluster.prometheus.
- name: Run prometheus.yml
  ansible.builtin.import_playbook: ../prometheus.yml
