---
# The reverse of main.yml.
- name: Look for the service
  ansible.builtin.stat:
    path: /etc/systemd/system/kvnode.service
  register: kvnode_unit

- name: Stop the service
  ansible.builtin.systemd_service:
    name: kvnode.service
    enabled: false
    state: stopped
  when: kvnode_unit.stat.exists

- name: Remove program, configuration, credentials and unit
  ansible.builtin.file:
    path: "{{ item }}"
    state: absent
  loop:
    - /etc/systemd/system/kvnode.service
    - /etc/systemd/system/kvnode.service.d
    - /etc/systemd/system/kvnode-volume.service
    - /etc/needrestart/conf.d/kvnode.conf
    - /usr/local/bin/kvnode
    - /usr/libexec/kvstore
    # Release 0.2.0 installed binaries here.
    - /usr/local/lib/kvstore
    - /etc/kvstore

- name: Reload systemd
  ansible.builtin.systemd_service:
    daemon_reload: true
  when: kvnode_unit.stat.exists

# If a volume is mounted there, its contents are deleted and the mount point remains.
- name: Delete the data
  ansible.builtin.shell:
    cmd: find /var/lib/kvnode -mindepth 1 -delete; mountpoint --quiet /var/lib/kvnode || rmdir /var/lib/kvnode
    removes: /var/lib/kvnode
  when: kvnode_delete_data | bool

- name: Remove the user
  ansible.builtin.user:
    name: kvnode
    state: absent
  when: kvnode_delete_data | bool
