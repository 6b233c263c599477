---
# Checks the requirements of the other roles before any of them changes the host.
- name: Inspect the host
  ansible.builtin.import_tasks: inspect.yml

- name: Refuse a host that cannot be set up
  ansible.builtin.fail:
    msg: "{{ ['This host cannot be set up, and was not changed:'] + kvstore_host_problems }}"
  when: kvstore_host_problems | length > 0

- name: Show warnings
  ansible.builtin.debug:
    msg: "{{ kvstore_host_warnings }}"
  when: kvstore_host_warnings | length > 0

- name: Wait for the data volume, and check its contents
  ansible.builtin.script:
    cmd: data.sh action=await {{ kvstore_host_data_arguments | map('quote') | join(' ') }}
    executable: sh
  changed_when: true
  when: kvstore_host_has_unmounted_volume | bool

# A package that cannot be fetched stops the run here, before the firewall is installed.
- name: Download missing packages
  ansible.builtin.import_tasks: packages.yml
  vars:
    kvstore_host_action: download
    kvstore_host_packages: "{{ kvstore_host_missing + ([] if kvstore_host_exporter in ['', 'present'] else [kvstore_host_exporter]) }}"

# Once the binary is installed, nothing else tells these apart from our own.
- name: Save what the node replaces
  ansible.builtin.shell:
    cmd: |
      set -e
      install -d -m 0700 /var/lib/kvstore-setup
      {% for path in kvstore_host_foreign | select('match', '/') %}
      mkdir -p /var/lib/kvstore-setup{{ path | dirname | quote }}
      cp --archive --no-target-directory {{ path | quote }} /var/lib/kvstore-setup{{ path | quote }}
      {% endfor %}
      {{ 'touch /var/lib/kvstore-setup/user' if 'user' in kvstore_host_foreign else '' }}
  changed_when: true
  when:
    - kvstore_host_purpose == 'node' and 'node' not in kvstore_host_installed
    - kvstore_host_foreign | select('match', '/|user') | list | length > 0
