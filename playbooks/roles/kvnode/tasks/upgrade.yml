---
# Upgrades one node, and rolls it back to its previous binary if the new one fails.
- name: Inspect the running binary
  ansible.builtin.shell: |
    readlink /usr/local/bin/kvnode
    readlink "/proc/$(systemctl show --value --property MainPID kvnode.service)/exe"
  register: kvnode_before
  changed_when: false
  check_mode: false

# bootstrap.yml may already have pointed the link at the new binary, so the way back is the binary that runs.
- name: Upgrade the node
  when: kvnode_before.stdout_lines != [kvnode_program, kvnode_program]
  vars:
    kvnode_old_program: "{{ kvnode_before.stdout_lines | reject('search', ' [(]deleted[)]$') | list | last }}"
  block:
    - name: Check that the new binary accepts the node's configuration
      ansible.builtin.command: "{{ kvnode_program }} check-config --config /etc/kvstore/kvnode.toml"
      changed_when: false

    - name: Find the node's address
      ansible.builtin.import_tasks: listening.yml

    - name: Wait until the cluster can spare the node
      ansible.builtin.import_tasks: in_sync.yml

    - name: Restart it with the new program
      block:
        - name: Use the new program
          ansible.builtin.file:
            src: "{{ kvnode_program }}"
            dest: /usr/local/bin/kvnode
            state: link
            # In check mode the binary has not been copied.
            force: "{{ ansible_check_mode }}"

        - name: Restart the node
          ansible.builtin.import_tasks: restart.yml
      rescue:
        - name: Use the old program again
          ansible.builtin.file:
            src: "{{ kvnode_old_program }}"
            dest: /usr/local/bin/kvnode
            state: link

        - name: Restart the node with it
          ansible.builtin.systemd_service:
            name: kvnode.service
            state: restarted

        - name: Wait until it listens again
          ansible.builtin.wait_for:
            host: "{{ kvnode_listening.stdout or kvnode_address }}"
            port: "{{ kvnode_api_port }}"
            timeout: "{{ kvnode_start_patience }}"
            msg: "{{ kvnode_name }} failed with the new binary, and does not start with the old one; see: journalctl -u kvnode"

        - name: Stop here
          ansible.builtin.fail:
            msg: >-
              {{ kvnode_name }} failed with the new binary and was rolled back. Earlier nodes keep the new one.
              {{ ansible_failed_result.msg | default('') }}
