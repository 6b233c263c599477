---
# Stops the play on all hosts if the data of its nodes may be the only copy of an acknowledged write.
- name: Ask which nodes hold data
  ansible.builtin.import_tasks: ring.yml
  vars:
    kvnode_ring_question: deletable

- name: Refuse to delete a quorum of replicas
  ansible.builtin.fail:
    msg: "{{ [kvnode_refusal] + kvnode_ring.stdout_lines + kvnode_ring.stderr_lines + [kvnode_advice] }}"
  vars:
    kvnode_refusal: "Deleting the data of {{ ansible_play_hosts_all | join(', ') }} could lose acknowledged writes:"
    kvnode_advice: >-
      Nothing was changed. First take the nodes out of the ring (kvctl node decommission NAME), or accept the loss
      (--extra-vars kvstore_accept_data_loss=true).
  when: kvnode_ring.rc != 0
  any_errors_fatal: true
