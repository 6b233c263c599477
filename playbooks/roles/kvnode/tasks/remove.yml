---
# The reverse of main.yml. A node that the playbooks did not set up is left alone.
- name: Find out what the playbooks have installed
  ansible.builtin.include_role:
    name: host
    tasks_from: inspect.yml
    public: true
  when: kvstore_host_inspection is not defined

- name: Look for the service
  ansible.builtin.stat:
    path: /etc/systemd/system/kvnode.service
  register: kvnode_unit

- name: Stop the service
  ansible.builtin.systemd_service:
    name: kvnode.service
    enabled: false
    state: stopped
  when: kvnode_unit.stat.exists and 'node' in kvstore_host_installed

# Such a node is inactive, so the module has not stopped it. It would start as soon as the deletion mounts the volume.
- name: Stop a node that waits for its volume
  ansible.builtin.command: systemctl stop kvnode.service # noqa: command-instead-of-module
  changed_when: false
  when: kvnode_unit.stat.exists and 'node' in kvstore_host_installed

# Before the configuration is removed, which names the directory and its volume.
- name: Delete the data
  ansible.builtin.import_role:
    name: host
    tasks_from: data.yml
  vars:
    kvstore_host_data_action: delete
  when: kvnode_delete_data | bool and 'node' not in kvstore_host_foreign

# kvctl reads this variable from the task's result.
- name: Report data that was not deleted
  ansible.builtin.debug:
    var: kvnode_kept_data
  when: kvnode_kept_data | length > 0

- name: Remove the user
  ansible.builtin.user:
    name: kvnode
    state: absent
  when: kvnode_is_data_gone | bool and kvstore_host_foreign | intersect(['node', 'user']) | length == 0

- name: Remove program, configuration, credentials and unit
  ansible.builtin.script:
    cmd: remove.sh
    executable: sh
  changed_when: true
  when: "'node' in kvstore_host_installed"

# Kept data keeps this record, for the run that deletes it.
- name: Forget that the user was there before
  ansible.builtin.shell:
    cmd: rm /var/lib/kvstore-setup/user && rmdir --ignore-fail-on-non-empty /var/lib/kvstore-setup
    removes: /var/lib/kvstore-setup/user
  when: kvnode_is_data_gone | bool and 'user' in kvstore_host_foreign
