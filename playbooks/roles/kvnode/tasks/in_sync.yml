---
# Waits until the cluster can spare a node. kvnode_gate asks kvctl, which also knows of other operators. Without a gate,
# in_sync.py requires every node to report that it is healthy.
- name: Check that a readiness check is configured
  ansible.builtin.assert:
    that: kvnode_gate | length > 0 or kvnode_read_token_file | length > 0
    fail_msg: >-
      Cannot check that {{ kvnode_name }} may stop. Set kvstore_gate, for example to "kvctl rolling-restart --dry-run
      --node {{ kvnode_name }}", or kvstore_read_token_file to a file with a token of role read.
    quiet: true

# Exit code 2 means a usage error, which a retry cannot fix.
- name: Run the readiness check on the control machine
  ansible.builtin.command: "{{ kvnode_gate }}"
  register: kvnode_verdict
  until: kvnode_verdict.rc in [0, 2]
  failed_when: kvnode_verdict.rc != 0
  retries: "{{ (kvnode_level_patience | int / 5) | int }}"
  delay: 5
  changed_when: false
  delegate_to: localhost
  become: false
  # The inventory's variable would override the keyword.
  vars: {ansible_become: false} # noqa: var-naming[pattern]
  when: kvnode_gate | length > 0

# The task handles the token, so its output is neither shown nor logged.
- name: Ask every node
  ansible.builtin.command:
    argv: [python3, -c, "{{ lookup('ansible.builtin.file', 'in_sync.py') }}"]
    stdin: "{{ kvnode_question | to_json }}"
  vars:
    kvnode_question:
      token: "{{ lookup('ansible.builtin.file', kvnode_read_token_file) }}"
      patience: "{{ kvnode_level_patience | int }}"
      nodes: "{{ dict(kvnode_names | zip(kvnode_endpoints)) }}"
      node: "{{ kvnode_name }}"
      listen: "{{ kvnode_listening.stdout or kvnode_address }}"
      incarnation: "{{ kvnode_incarnation | default(0) | int }}"
  register: kvnode_answer
  changed_when: false
  failed_when: false
  no_log: true
  when: kvnode_gate | length == 0

# Not an assert: that renders its message even when it holds, and with a gate there is no response to render.
- name: Stop unless the cluster is in sync
  ansible.builtin.fail:
    msg: "{{ ['The cluster is not in sync:'] + (kvnode_answer.stdout_lines or kvnode_answer.stderr_lines) }}"
  when: kvnode_answer is not skipped and kvnode_answer.rc != 0
