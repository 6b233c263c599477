---
# Runs the checks of inspect.sh and data.sh. The role's defaults read their output.
- name: Inspect the host
  ansible.builtin.script:
    cmd: inspect.sh {{ kvstore_host_arguments | map('quote') | join(' ') }}
    executable: sh
  register: kvstore_host_inspection
  changed_when: false
  check_mode: false

- name: Inspect the data directory
  ansible.builtin.script:
    cmd: data.sh action=check {{ kvstore_host_data_arguments | map('quote') | join(' ') }}
    executable: sh
  register: kvstore_host_data_inspection
  changed_when: false
  check_mode: false
  when: kvstore_host_purpose == 'node'
