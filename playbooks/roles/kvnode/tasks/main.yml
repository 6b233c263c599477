---
# Installs a node, after the role host and program.yml. Secrets come first, because the configuration check reads them.
- name: Use the program
  ansible.builtin.file:
    src: "{{ kvnode_program }}"
    dest: /usr/local/bin/kvnode
    state: link
    force: true
  notify: What runs is not what is installed

- name: Add the user
  ansible.builtin.user:
    name: kvnode
    system: true
    home: /var/lib/kvnode
    create_home: false
    shell: /usr/sbin/nologin
  when: "'user' not in kvstore_host_foreign"

- name: Give the data directory to the node
  ansible.builtin.import_role:
    name: host
    tasks_from: data.yml
  vars:
    kvstore_host_data_action: claim
    kvstore_host_data_arguments: ["data_dir={{ kvnode_data_dir }}"]

- name: Install the credentials
  ansible.builtin.import_tasks: credentials.yml

- name: Install and start the service
  ansible.builtin.import_tasks: service.yml
