---
# Runs packages.sh with kvstore_host_action and kvstore_host_packages.
- name: Run the package manager to {{ kvstore_host_action }}
  ansible.builtin.script:
    cmd: packages.sh {{ kvstore_host_package_patience | int }} {{ kvstore_host_action }} {{ kvstore_host_packages | map('quote') | join(' ') }}
    executable: sh
  register: kvstore_host_package_result
  changed_when: "'changed' in kvstore_host_package_result.stdout_lines | default([])"
  when: kvstore_host_packages | length > 0
