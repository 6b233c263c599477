---
# Copies the kvnode binary to a directory named after its checksum, without activating it.
- name: Look at the program to install
  ansible.builtin.stat:
    path: "{{ kvnode_program_file }}"
    follow: true
    checksum_algorithm: sha256
  register: kvnode_local_program
  delegate_to: localhost
  become: false
  # The inventory's variable would override the keyword.
  vars: {ansible_become: false} # noqa: var-naming[pattern]
  run_once: true

- name: Verify the binary's checksum
  ansible.builtin.assert:
    that: kvnode_local_program.stat.exists and kvnode_local_program.stat.checksum == kvnode_program_sha256
    fail_msg: >-
      {{ kvnode_program_file }} is {{ 'not the program with the checksum ' ~ kvnode_program_sha256
      if kvnode_local_program.stat.exists else 'not there' }}; nothing was changed
    quiet: true

- name: Look at the installed program
  ansible.builtin.stat:
    path: "{{ kvnode_program }}"
    checksum_algorithm: sha256
  register: kvnode_installed

- name: Make the program's folders
  ansible.builtin.file:
    path: "{{ item }}"
    state: directory
    owner: root
    group: root
    mode: "0755"
  loop:
    - /usr/libexec/kvstore
    - "{{ kvnode_program | dirname }}"

# An existing copy is not compared again, because it is large and its checksum is already known.
- name: Install the program
  when: kvnode_installed.stat.checksum | default('') != kvnode_program_sha256
  block:
    - name: Copy the program
      ansible.builtin.copy:
        src: "{{ kvnode_program_file }}"
        dest: "{{ kvnode_program }}"
        owner: root
        group: root
        mode: "0755"
        validate: sh -c 'echo "{{ kvnode_program_sha256 }}  %s" | sha256sum --check --status'

    - name: Check that the host can run it
      ansible.builtin.shell:
        cmd: >-
          {{ kvnode_program | quote }} --version || { rm -r {{ kvnode_program | dirname | quote }};
          echo 'this host cannot run the binary; build it for its processor and glibc' >&2; exit 1; }
      changed_when: false
