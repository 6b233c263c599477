---
# Restarts a node, and waits until it listens and all other nodes see it again.
- name: Restart the service
  ansible.builtin.systemd_service:
    name: kvnode.service
    state: restarted

- name: Wait until it listens
  ansible.builtin.wait_for:
    host: "{{ kvnode_listening.stdout or kvnode_address }}"
    port: "{{ kvnode_api_port }}"
    timeout: "{{ kvnode_start_patience }}"

- name: Wait until the cluster is in sync again
  ansible.builtin.import_tasks: in_sync.yml
  vars:
    kvnode_incarnation: "{{ kvnode_answer.stdout | default(0, true) }}"
