---
# Installs Debian's Prometheus. The rules and credentials are written before the configuration that refers to them.
- name: Install Prometheus
  ansible.builtin.import_role:
    name: host
    tasks_from: packages.yml
  vars:
    kvstore_host_action: install
    kvstore_host_packages: "{{ kvstore_host_missing | select('equalto', 'prometheus') | list }}"

- name: Make the folder of the configuration
  ansible.builtin.command:
    cmd: mkdir -m 0755 /etc/prometheus
    creates: /etc/prometheus
  when: kvstore_prometheus_is_foreign | bool

- name: Copy the CA certificate and the token
  ansible.builtin.copy:
    src: "{{ item.from }}"
    dest: "/etc/prometheus/{{ item.to }}"
    owner: root
    group: "{{ kvstore_host_prometheus_group or ('root' if kvstore_prometheus_is_foreign | bool else 'prometheus') }}"
    mode: "0640"
  loop:
    - {from: "{{ kvstore_prometheus_ca_file }}", to: kvstore-ca.pem}
    - {from: "{{ kvstore_prometheus_token_file }}", to: kvstore-token}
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
    validate: "{{ omit if kvstore_prometheus_is_foreign | bool else 'promtool check rules %s' }}"
  notify: Reload Prometheus

- name: Write the configuration
  ansible.builtin.template:
    src: prometheus.yml.j2
    dest: /etc/prometheus/{{ 'kvstore.yml' if kvstore_prometheus_is_foreign | bool else 'prometheus.yml' }}
    owner: root
    group: root
    mode: "0644"
    validate: "{{ omit if kvstore_prometheus_is_foreign | bool else 'promtool check config %s' }}"
  notify: Reload Prometheus

- name: Start it
  ansible.builtin.systemd_service:
    name: prometheus.service
    enabled: true
    state: started
  when: kvstore_prometheus_is_managed | bool

- name: Explain the remaining step
  ansible.builtin.debug:
    msg: >-
      This host has a Prometheus with a configuration of its own, which was not changed. To monitor the nodes, copy rule_files
      and scrape_configs from /etc/prometheus/kvstore.yml into it, and reload Prometheus.
  when: kvstore_prometheus_is_foreign | bool
