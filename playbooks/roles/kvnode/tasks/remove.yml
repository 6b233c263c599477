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

# Before the configuration is removed, which names the directory. A mount point remains.
- name: Delete the data
  ansible.builtin.shell:
    cmd: |
      set -e
      for directory in "$DIRECTORY" /var/lib/kvnode; do
          [ -d "$directory" ] || continue
          [ "$directory" = /var/lib/kvnode ] || [ "$(stat -L -c %U "$directory")" = kvnode ] || continue
          find -H "$directory" -mindepth 1 -maxdepth 1 ! -name lost+found -exec rm -rf {} +
          rmdir "$directory" 2>/dev/null || chown -R -H root:root "$directory"
          echo changed
      done
  environment:
    DIRECTORY: "{{ kvstore_host_data_dir }}"
  register: kvnode_deleted
  changed_when: "'changed' in kvnode_deleted.stdout"
  when: kvnode_delete_data | bool and 'node' not in kvstore_host_foreign

- name: Remove the user
  ansible.builtin.user:
    name: kvnode
    state: absent
  when: kvnode_delete_data | bool and kvstore_host_foreign | intersect(['node', 'user']) | length == 0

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
  when: kvnode_delete_data | bool and 'user' in kvstore_host_foreign
