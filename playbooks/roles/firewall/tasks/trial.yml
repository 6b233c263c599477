---
# The file in /etc, if it exists, holds rules under which Ansible could connect. A timer on the host restores them
# unless Ansible can also connect under the new rules.
- name: Stage the new rules
  ansible.builtin.template:
    src: nftables-kvstore.conf.j2
    dest: /run/nftables-kvstore.conf
    owner: root
    group: root
    mode: "0644"
    validate: nft --check --file %s

- name: Schedule a rollback in case the new rules lock Ansible out
  ansible.builtin.command:
    argv:
      - systemd-run
      - --unit=kvstore-firewall-undo
      - --on-active={{ kvstore_firewall_trial_seconds }}
      - --timer-property=AccuracySec=1s
      - --collect
      - sh
      - -c
      - if test -e /etc/nftables-kvstore.conf; then nft --file /etc/nftables-kvstore.conf; else nft delete table inet kvstore; fi
  changed_when: true

- name: Load the new rules
  ansible.builtin.command: nft --file /run/nftables-kvstore.conf
  changed_when: true

- name: Close the connection that the old rules allowed
  ansible.builtin.meta: reset_connection

- name: Reconnect
  ansible.builtin.wait_for_connection:
    timeout: "{{ (kvstore_firewall_trial_seconds | int / 2) | int }}"
    connect_timeout: 5

# If the timer is still pending, Ansible connected under the new rules. Otherwise the old rules are already restored,
# and kvstore_firewall_trial_seconds is too short.
- name: Cancel the rollback timer
  ansible.builtin.systemd_service:
    name: kvstore-firewall-undo.timer
    state: stopped
  # Check mode starts no timer.
  when: not ansible_check_mode

- name: Keep the new rules
  ansible.builtin.template:
    src: nftables-kvstore.conf.j2
    dest: /etc/nftables-kvstore.conf
    owner: root
    group: root
    mode: "0644"
