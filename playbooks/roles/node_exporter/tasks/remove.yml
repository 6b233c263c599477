---
# Only for an exporter that main.yml has installed. The drop-in that marks it goes last.
- name: Remove its package
  ansible.builtin.import_role:
    name: host
    tasks_from: packages.yml
  vars:
    kvstore_host_action: remove
    kvstore_host_packages: [/usr/bin/prometheus-node-exporter]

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
