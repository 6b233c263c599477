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

# systemd makes the default one. The module `file` would also give the missing parents to the node.
- name: Make the data directory
  ansible.builtin.shell:
    cmd: |
      [ "$(stat -L -c %U "$DIRECTORY" 2>/dev/null)" != kvnode ] || exit 0
      install -d -m 0700 "$DIRECTORY" && chown -R -H kvnode:kvnode "$DIRECTORY" && echo changed
  environment:
    DIRECTORY: "{{ kvnode_data_dir }}"
  register: kvnode_data_dir_result
  changed_when: "'changed' in kvnode_data_dir_result.stdout"
  when: not kvnode_has_default_data_dir | bool

- name: Install the credentials
  ansible.builtin.import_tasks: credentials.yml

- name: Install and start the service
  ansible.builtin.import_tasks: service.yml
