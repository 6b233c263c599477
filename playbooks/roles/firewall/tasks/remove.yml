---
# The nftables package stays installed, because other software may use it.
- name: Look for the unit
  ansible.builtin.stat:
    path: /etc/systemd/system/kvstore-firewall.service
  register: firewall_unit

- name: Unload the rules
  ansible.builtin.systemd_service:
    name: kvstore-firewall.service
    enabled: false
    state: stopped
  when: firewall_unit.stat.exists

- name: Remove rules and unit
  ansible.builtin.file:
    path: "{{ item }}"
    state: absent
  loop:
    - /etc/systemd/system/kvstore-firewall.service
    - /etc/nftables-kvstore.conf

- name: Reload systemd
  ansible.builtin.systemd_service:
    daemon_reload: true
  when: firewall_unit.stat.exists
