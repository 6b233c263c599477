---
# trial.yml tests new rules before they are saved, so that they cannot lock the operator out.
- name: Show warnings about the rules
  ansible.builtin.debug:
    msg: "{{ kvstore_firewall_warnings }}"
  when: kvstore_firewall_warnings | length > 0

- name: Install nftables
  ansible.builtin.import_role:
    name: host
    tasks_from: packages.yml
  vars:
    kvstore_host_action: install
    kvstore_host_packages: "{{ kvstore_host_missing | select('equalto', 'nftables') | list }}"

- name: Compare the rules with those of the host
  ansible.builtin.template:
    src: nftables-kvstore.conf.j2
    dest: /etc/nftables-kvstore.conf
    mode: "0644"
  check_mode: true
  register: kvstore_firewall_compared

# Not a handler, because later tasks may need the new rules.
- name: Try the rules and keep them
  ansible.builtin.include_tasks: trial.yml
  when: kvstore_firewall_compared is changed # noqa: no-handler

- name: Write the unit that loads them at start
  ansible.builtin.copy:
    src: kvstore-firewall.service
    dest: /etc/systemd/system/kvstore-firewall.service
    owner: root
    group: root
    mode: "0644"
  register: kvstore_firewall_unit

- name: Load them at every start
  ansible.builtin.systemd_service:
    name: kvstore-firewall.service
    enabled: true
    state: "{{ 'reloaded' if kvstore_firewall_compared is changed else 'started' }}"
    daemon_reload: "{{ kvstore_firewall_unit is changed }}"
  when: not (ansible_check_mode and kvstore_firewall_unit is changed)

- name: Reload the flushed firewall rules
  ansible.builtin.systemd_service:
    name: kvstore-firewall.service
    state: reloaded
  when: kvstore_host_has_flushed_rules | bool
