---
# Fails with the end of the log of a node that did not start.
- name: Read its last lines
  ansible.builtin.command: journalctl --unit=kvnode.service --lines=15 --output=cat --no-pager
  register: kvnode_last_words
  changed_when: false

- name: Report why the node is not running
  ansible.builtin.fail:
    msg: "{{ ['kvnode does not listen on ' ~ kvnode_listen_address ~ ':' ~ kvnode_api_port ~ '; it said:']
      + kvnode_last_words.stdout_lines }}"
