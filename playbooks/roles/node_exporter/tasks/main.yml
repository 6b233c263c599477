---
# Installs the distribution's node exporter. Its settings are written first, so that it never listens on another
# address.
- name: Write its settings
  ansible.builtin.copy:
    content: |
      # Written by Ansible.
      ARGS="--web.listen-address={{ node_exporter_address }}"
    dest: /etc/default/prometheus-node-exporter
    owner: root
    group: root
    mode: "0644"
  notify: Restart node exporter

- name: Make it wait for the network
  ansible.builtin.copy:
    src: kvstore.conf
    dest: /etc/systemd/system/prometheus-node-exporter.service.d/
    owner: root
    group: root
    mode: "0644"
    directory_mode: "0755"
  notify: Restart node exporter

- name: Install it
  ansible.builtin.import_role:
    name: host
    tasks_from: packages.yml
  vars:
    host_action: install
    host_packages: "{{ [] if host_exporter == 'present' else [host_exporter] }}"

- name: Start it
  ansible.builtin.systemd_service:
    name: prometheus-node-exporter.service
    enabled: true
    state: started
  when: host_exporter == 'present' or not ansible_check_mode
