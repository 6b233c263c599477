---
# Installs the distribution's node exporter. The drop-in comes first, because it marks the exporter as ours. The settings
# come before the package, so that it never listens on another address.
- name: Make it wait for the network
  ansible.builtin.copy:
    src: kvstore.conf
    dest: /etc/systemd/system/prometheus-node-exporter.service.d/
    owner: root
    group: root
    mode: "0644"
    directory_mode: "0755"
  notify: Restart node exporter

- name: Write its settings
  ansible.builtin.copy:
    content: |
      # Written by Ansible.
      ARGS="--web.listen-address={{ kvstore_node_exporter_address }}"
    dest: /etc/default/prometheus-node-exporter
    owner: root
    group: root
    mode: "0644"
  notify: Restart node exporter

- name: Install it
  ansible.builtin.import_role:
    name: host
    tasks_from: packages.yml
  vars:
    kvstore_host_action: install
    kvstore_host_packages: "{{ [] if kvstore_host_exporter == 'present' else [kvstore_host_exporter] }}"

- name: Start it
  ansible.builtin.systemd_service:
    name: prometheus-node-exporter.service
    enabled: true
    state: started
  when: kvstore_host_exporter == 'present' or not ansible_check_mode
