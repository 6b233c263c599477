---
- name: Restart node exporter
  ansible.builtin.systemd_service:
    name: prometheus-node-exporter.service
    state: restarted
    daemon_reload: true
  when: kvstore_host_exporter == 'present'
