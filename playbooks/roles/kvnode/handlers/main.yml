---
# A node that has just started has already loaded its current files.
- name: Read the credentials again
  ansible.builtin.systemd_service:
    name: kvnode.service
    state: reloaded
  when: kvnode_was_running | bool

- name: Restart the node
  ansible.builtin.systemd_service:
    name: kvnode.service
    state: restarted
  when: kvnode_restart | bool and kvnode_was_running | bool
  listen: What runs is not what is installed
