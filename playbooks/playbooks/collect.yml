---
# Ansible looks here for kvstore.cluster.collect.
- name: Run collect.yml
  ansible.builtin.import_playbook: ../collect.yml
  vars:
    # Bundles do not belong in the installed collection.
    kvnode_work_dir: "{{ lookup('ansible.builtin.env', 'PWD') }}"
