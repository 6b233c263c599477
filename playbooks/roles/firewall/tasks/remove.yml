---
# The reverse of main.yml.
- name: Find out what the playbooks have installed
  ansible.builtin.include_role:
    name: host
    tasks_from: inspect.yml
    public: true
  when: kvstore_host_inspection is not defined

# The unit would end as failed if it found no table to delete.
- name: Add an empty table in place of a flushed one
  ansible.builtin.command: nft add table inet kvstore
  changed_when: false
  when: kvstore_host_has_flushed_rules | bool and 'firewall' in kvstore_host_installed

- name: Unload the rules
  ansible.builtin.systemd_service:
    name: kvstore-firewall.service
    enabled: false
    state: stopped
  when: "'firewall' in kvstore_host_installed"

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
  when: "'firewall' in kvstore_host_installed"

- name: Remove nftables if the playbooks installed it
  when: "'nftables' in kvstore_host_installed"
  block:
    - name: Look for other rules
      ansible.builtin.command: nft list tables
      register: kvstore_firewall_tables
      changed_when: false
      failed_when: false
      check_mode: false

    - name: Remove the package
      ansible.builtin.import_role:
        name: host
        tasks_from: packages.yml
      vars:
        kvstore_host_action: remove
        kvstore_host_packages: "{{ [] if kvstore_firewall_tables.stdout else ['/usr/sbin/nft'] }}"
