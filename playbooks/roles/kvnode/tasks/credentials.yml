---
# Certificates, keys and token hashes. A running node reloads them without a restart.
- name: Make the folders
  ansible.builtin.file:
    path: "{{ item }}"
    state: directory
    owner: root
    group: kvnode
    mode: "0750"
  loop:
    - /etc/kvstore
    - /etc/kvstore/credentials

- name: Copy certificates, key and token hashes
  ansible.builtin.copy:
    src: "{{ item.from }}"
    dest: "/etc/kvstore/credentials/{{ item.to }}"
    owner: "{{ item.owner | default('root') }}"
    group: kvnode
    mode: "{{ item.mode | default('0640') }}"
  loop:
    - {from: "{{ kvstore_ca_file }}", to: ca.pem}
    - {from: "{{ kvstore_tokens_file }}", to: tokens}
    - {from: "{{ kvstore_certificate_file }}", to: certificate.pem}
    - {from: "{{ kvstore_key_file }}", to: key.pem, owner: kvnode, mode: "0600"}
  loop_control:
    label: "{{ item.to }}"
  diff: false
  notify: Read the credentials again

- name: Copy the gossip keyring
  ansible.builtin.copy:
    src: "{{ kvstore_keyring_file }}"
    dest: /etc/kvstore/credentials/gossip-keyring
    owner: kvnode
    group: kvnode
    mode: "0600"
  diff: false
  notify: Read the credentials again

- name: Copy the API certificate and its key
  ansible.builtin.copy:
    src: "{{ item.from }}"
    dest: "/etc/kvstore/credentials/{{ item.to }}"
    owner: kvnode
    group: kvnode
    mode: "0600"
  loop:
    - {from: "{{ kvnode_api_certificate_file }}", to: api-certificate.pem}
    - {from: "{{ kvnode_api_key_file }}", to: api-key.pem}
  loop_control:
    label: "{{ item.to }}"
  when: kvnode_api_certificate_file | length > 0
  diff: false
  notify: Read the credentials again
