---
# Runs data.sh with kvstore_host_data_action, which is claim or delete.
- name: "{{ kvstore_host_data_action | capitalize ~ ' the data' }}"
  ansible.builtin.script:
    cmd: data.sh action={{ kvstore_host_data_action }} {{ kvstore_host_data_arguments | map('quote') | join(' ') }}
    executable: sh
  register: kvstore_host_data_result
  changed_when: "'changed' in kvstore_host_data_result.stdout_lines | default([])"
