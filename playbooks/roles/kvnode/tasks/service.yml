---
# Installs the configuration and the unit, and starts the node if it is down. A running node is not restarted.
- name: Write the configuration
  ansible.builtin.template:
    src: kvnode.toml.j2
    dest: /etc/kvstore/kvnode.toml
    owner: root
    group: kvnode
    mode: "0640"
    validate: /usr/local/bin/kvnode check-config --config %s
  notify: What runs is not what is installed

- name: Make the folder of the unit's settings
  ansible.builtin.file:
    path: /etc/systemd/system/kvnode.service.d
    state: directory
    owner: root
    group: root
    mode: "0755"

- name: Exempt the service from needrestart
  ansible.builtin.copy:
    src: kvnode.conf
    dest: /etc/needrestart/conf.d/
    owner: root
    group: root
    mode: "0644"
    directory_mode: "0755"

- name: Write the unit that waits for the data volume
  ansible.builtin.copy:
    content: "{{ lookup('ansible.builtin.file', 'kvnode-volume.service', rstrip=false) | replace('/var/lib/kvnode', kvstore_host_mount_point) }}"
    dest: /etc/systemd/system/kvnode-volume.service
    owner: root
    group: root
    mode: "0644"
  register: kvnode_volume_unit
  when: kvnode_own_volume | bool

- name: Write the unit and its settings
  ansible.builtin.copy:
    content: "{{ item.content }}"
    dest: "/etc/systemd/system/{{ item.to }}"
    owner: root
    group: root
    mode: "0644"
  loop:
    - to: kvnode.service
      content: "{{ lookup('ansible.builtin.file', 'kvnode.service', rstrip=false) }}"
    - to: kvnode.service.d/volume.conf
      content: |
        # Whether the node may keep its data on the root disk. Written by Ansible.
        [Unit]
        AssertPathIsMountPoint=
        {% if kvnode_own_volume | bool %}
        AssertPathIsMountPoint={{ kvstore_host_mount_point }}
        Wants=kvnode-volume.service
        {% else %}

        {% endif %}
        {% if not kvnode_has_default_data_dir | bool %}
        RequiresMountsFor={{ kvnode_data_dir }}
        [Service]
        ReadWritePaths={{ kvnode_data_dir }}
        {% endif %}
  loop_control:
    label: "{{ item.to }}"
  register: kvnode_unit
  notify: What runs is not what is installed

# In check mode a new host has no unit to start.
- name: Start the node
  when: not ansible_check_mode or 'node' in kvstore_host_installed and kvnode_unit is not changed
  block:
    - name: Start the service
      ansible.builtin.systemd_service:
        name: kvnode.service
        enabled: true
        state: started
        daemon_reload: "{{ kvnode_unit is changed or kvnode_volume_unit is changed }}"
      register: kvnode_service

    - name: Wait until it listens
      ansible.builtin.wait_for:
        host: "{{ kvnode_listen_address }}"
        port: "{{ kvnode_api_port }}"
        timeout: "{{ kvnode_start_patience }}"
  rescue:
    - name: Show the node's log
      ansible.builtin.import_tasks: complain.yml

# The host is asked, because an earlier run may have installed the change.
- name: Look for changes that the node has not loaded
  ansible.builtin.script:
    cmd: pending.sh
    executable: sh
  register: kvnode_pending
  changed_when: kvnode_restart | bool and 'pending' in kvnode_pending.stdout
  check_mode: false
  notify: What runs is not what is installed

- name: Report that a restart is needed
  ansible.builtin.debug:
    msg: The node keeps its current binary and configuration until its next start or a rolling restart.
  when: not kvnode_restart | bool and 'pending' in kvnode_pending.stdout
