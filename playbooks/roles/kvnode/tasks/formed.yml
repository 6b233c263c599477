---
# The first ring needs every node, so a run on some of them only reports that there is none yet.
- name: Check that the nodes have formed a ring
  vars:
    kvnode_is_whole_cluster: "{{ groups['kvnode'] | difference(ansible_play_hosts) | length == 0 }}"
  block:
    - name: Wait for the ring
      ansible.builtin.import_tasks: ring.yml
      vars:
        kvnode_ring_question: formed
        kvnode_ring_patience: "{{ kvnode_start_patience if kvnode_is_whole_cluster | bool else 0 }}"

    - name: Fail without a ring
      ansible.builtin.fail:
        msg: "{{ kvnode_ring.stdout_lines + kvnode_ring.stderr_lines + [kvnode_advice] }}"
      vars:
        kvnode_advice: >-
          All nodes need the same CA and gossip keyring, and must reach each other on TCP port {{ kvnode_peer_port }} and
          UDP port {{ kvnode_gossip_port }}. See: journalctl -u kvnode
      when: kvnode_ring.rc != 0 and kvnode_is_whole_cluster | bool

    - name: Report that there is no ring yet
      ansible.builtin.debug:
        msg: "{{ kvnode_ring.stdout_lines + ['The ring forms when all nodes of the inventory run.'] }}"
      when: kvnode_ring.rc != 0 and not kvnode_is_whole_cluster | bool
