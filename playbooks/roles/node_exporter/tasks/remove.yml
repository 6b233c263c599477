---
# Removes an exporter that main.yml has installed, and no other. The drop-in that marks it goes last.
- name: Find out what the playbooks have installed
  ansible.builtin.include_role:
    name: host
    tasks_from: inspect.yml
    public: true
  when: kvstore_host_inspection is not defined

- name: Remove its package
  ansible.builtin.import_role:
    name: host
    tasks_from: packages.yml
  vars:
    kvstore_host_action: remove
    kvstore_host_packages: [/usr/bin/prometheus-node-exporter]
  when: "'exporter' in kvstore_host_installed"

- name: Remove its settings
  ansible.builtin.shell:
    cmd: |
      test -e /usr/bin/prometheus-node-exporter || rm -f /etc/default/prometheus-node-exporter
      rm -f "$DIRECTORY/kvstore.conf"
      rmdir "$DIRECTORY" 2>/dev/null
      systemctl daemon-reload
  environment:
    DIRECTORY: /etc/systemd/system/prometheus-node-exporter.service.d
  changed_when: true
  when: "'exporter' in kvstore_host_installed"
