---
# A node that has just started has already loaded its current files.
- name: Read the credentials again
  ansible.builtin.systemd_service:
    name: kvnode.service
    state: reloaded
  when: kvnode_service is defined and kvnode_service is not changed

- name: Restart the node
  ansible.builtin.systemd_service:
    name: kvnode.service
    state: restarted
  when: kvnode_restart | bool and kvnode_service is defined and kvnode_service is not changed
  listen: What runs is not what is installed

- name: Report that a restart is needed
  ansible.builtin.debug:
    msg: The node keeps its current binary and configuration until its next start or a rolling restart.
  when: not kvnode_restart | bool and kvnode_service is defined and kvnode_service is not changed
  listen: What runs is not what is installed
