---
# collect.py decides what a bundle includes and omits.
- name: Make the folder of the bundles
  ansible.builtin.file:
    path: "{{ kvnode_bundles }}"
    state: directory
    mode: "0700"
  delegate_to: localhost
  become: false
  # The inventory's variable would override the keyword.
  vars: {ansible_become: false} # noqa: var-naming[pattern]
  run_once: true

- name: Gather
  ansible.builtin.script:
    cmd: "collect.py {{ kvnode_name }}"
    executable: python3
  register: kvnode_bundle
  changed_when: false

- name: Fetch
  ansible.builtin.fetch:
    src: "{{ kvnode_bundle.stdout_lines | last }}"
    dest: "{{ kvnode_bundles }}/{{ kvnode_name }}.tar.gz"
    flat: true

- name: Remove temporary files
  ansible.builtin.file:
    path: "{{ kvnode_bundle.stdout_lines | last }}"
    state: absent
  changed_when: false
