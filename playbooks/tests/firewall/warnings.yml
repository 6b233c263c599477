# Renders the firewall's warnings for each host of cases.yml. It connects to none of them.
- name: Check the firewall's warnings
  hosts: all
  gather_facts: false
  vars:
    kvstore_host_inspection: {stdout: exporter=present}
    text: "{{ lookup('ansible.builtin.template', '../../roles/firewall/templates/warnings.j2') }}"
  # Only the defaults of the roles are needed.
  roles:
    - {role: host, tags: never}
    - {role: firewall, tags: never}
  tasks:
    - name: Compare them
      ansible.builtin.assert:
        that: text.splitlines() | select | map('regex_replace', ', (because|but) .*', '') | list == expected
        fail_msg: "{{ text }}"
        quiet: true
