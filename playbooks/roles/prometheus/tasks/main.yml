---
# Installs Debian's Prometheus. The rules and credentials are written before the configuration that refers to them.
- name: Install Prometheus
  ansible.builtin.import_role:
    name: host
    tasks_from: packages.yml
  vars:
    host_action: install
    host_packages: "{{ host_missing | select('equalto', 'prometheus') | list }}"

- name: Copy the CA certificate and the token
  ansible.builtin.copy:
    src: "{{ item.from }}"
    dest: "/etc/prometheus/{{ item.to }}"
    owner: root
    group: prometheus
    mode: "0640"
  loop:
    - {from: "{{ prometheus_ca_file }}", to: kvstore-ca.pem}
    - {from: "{{ prometheus_token_file }}", to: kvstore-token}
  loop_control:
    label: "{{ item.to }}"
  diff: false
  notify: Reload Prometheus

- name: Copy the rules
  ansible.builtin.copy:
    src: kvstore.rules.yml
    dest: /etc/prometheus/kvstore.rules.yml
    owner: root
    group: root
    mode: "0644"
    validate: promtool check rules %s
  notify: Reload Prometheus

- name: Write the configuration
  ansible.builtin.template:
    src: prometheus.yml.j2
    dest: /etc/prometheus/prometheus.yml
    owner: root
    group: root
    mode: "0644"
    validate: promtool check config %s
  notify: Reload Prometheus

- name: Start it
  ansible.builtin.systemd_service:
    name: prometheus.service
    enabled: true
    state: started
