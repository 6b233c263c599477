---
# Installs and starts the nodes. It is idempotent, and restarts a running node only if kvstore_restart is set.
- name: Set up the nodes of a kvstore cluster
  hosts: kvnode
  become: true
  gather_facts: false
  # Run notified handlers even if a later task fails, because the next run would see no change and skip them.
  force_handlers: true
  tasks:
    - name: Check the credentials
      ansible.builtin.import_role:
        name: kvnode
        tasks_from: inputs.yml
        handlers_from: none.yml

    - name: Check the host
      ansible.builtin.import_role:
        name: host

    # Before the firewall, because only the host can show that the binary runs there.
    - name: Install the binary
      ansible.builtin.import_role:
        name: kvnode
        tasks_from: program.yml
        handlers_from: none.yml

    - name: Configure the firewall
      ansible.builtin.include_role:
        name: firewall
      when: kvstore_firewall | default(true) | bool

    - name: Export host metrics
      ansible.builtin.include_role:
        name: node_exporter
      when: host_exporter | length > 0

    - name: Set up kvnode
      ansible.builtin.import_role:
        name: kvnode
