---
- name: Reload Prometheus
  ansible.builtin.systemd_service:
    name: prometheus.service
    state: reloaded
  when: kvstore_prometheus_is_managed | bool
