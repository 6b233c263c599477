---
# Runs inspect.sh. The role's defaults read its output.
- name: Inspect the host
  ansible.builtin.script:
    cmd: inspect.sh {{ kvstore_host_arguments | map('quote') | join(' ') }}
    executable: sh
  register: kvstore_host_inspection
  changed_when: false
  check_mode: false
