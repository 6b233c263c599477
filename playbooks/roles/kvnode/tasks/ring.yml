---
# Asks ring.py the question kvnode_ring_question. The caller judges kvnode_ring. A question with a token is not logged.
- name: Query the ring
  ansible.builtin.command:
    argv: [python3, -c, "{{ lookup('ansible.builtin.file', 'ring.py') }}"]
    stdin: "{{ kvnode_ring_input | to_json }}"
  vars:
    kvnode_ring_input:
      kind: "{{ kvnode_ring_question }}"
      node: "{{ inventory_hostname }}"
      listen: "{{ kvnode_listen_address or '0.0.0.0' }}"
      endpoints: "{{ dict(groups['kvnode'] | zip(kvnode_endpoints)) }}"
      zones: "{{ dict(groups['kvnode'] | zip(groups['kvnode'] | map('extract', hostvars, 'kvstore_zone'))) }}"
      names: "{{ dict(groups['kvnode'] | zip(kvnode_names)) }}"
      leaving: "{{ ansible_play_hosts_all }}"
      replicas: "{{ kvnode_replicas }}"
      patience: "{{ kvnode_ring_patience | default(0) }}"
      ca: "{{ lookup('ansible.builtin.file', kvstore_ca_file | default(''), errors='ignore') | default('', true) }}"
      token: >-
        {{ lookup('ansible.builtin.file', kvnode_read_token_file, errors='ignore') | default('', true)
        if kvnode_ring_question == 'deletable' and kvnode_read_token_file else '' }}
  no_log: "{{ kvnode_ring_question == 'deletable' }}"
  register: kvnode_ring
  changed_when: false
  failed_when: false
  check_mode: false
