---
- name: Look up the user
  ansible.builtin.getent:
    database: passwd
    key: "{{ evenkeel_user }}"
    fail_key: false

- name: Create the user
  ansible.builtin.user:
    name: "{{ evenkeel_user }}"
    system: true
    home: "{{ evenkeel_data_dir }}"
    create_home: false
    shell: /usr/sbin/nologin
  when: ansible_facts.getent_passwd[evenkeel_user] is none

- name: Identify the release
  ansible.builtin.stat:
    path: "{{ evenkeel_tarball }}"
    checksum_algorithm: sha256
    follow: true
  delegate_to: localhost
  become: false
  run_once: true # noqa: run-once[task]
  register: evenkeel_tarball_file
  failed_when: not evenkeel_tarball_file.stat.exists

- name: Create the directories
  ansible.builtin.file:
    path: "{{ item.path }}"
    state: directory
    owner: "{{ item.owner | default(omit) }}"
    mode: "{{ item.mode }}"
  loop:
    - { path: "{{ evenkeel_release_dir }}", mode: "0755" }
    - { path: "{{ evenkeel_config_dir }}", mode: "0755" }
    - { path: "{{ evenkeel_data_dir }}", mode: "0700", owner: "{{ evenkeel_user }}" }

- name: Create the unit's log directory, which the configuration check may need
  ansible.builtin.file:
    path: /var/log/evenkeel
    state: directory
    owner: "{{ evenkeel_user }}"
    mode: "0750"
  when: evenkeel_service_manager == "systemd"

- name: Unpack the release
  ansible.builtin.unarchive:
    src: "{{ evenkeel_tarball }}"
    dest: "{{ evenkeel_release_dir }}"
    extra_opts: [--strip-components=1]
    creates: "{{ evenkeel_release_dir }}/evenkeel.service"

# A running node reloads these files by itself.
- name: Copy the certificates and the admin key
  ansible.builtin.copy:
    src: "{{ evenkeel_secrets_dir }}/{{ item.source }}"
    dest: "{{ evenkeel_config_dir }}/{{ item.name }}"
    owner: "{{ evenkeel_user }}"
    mode: "0600"
  loop:
    - { source: ca.pem, name: ca.pem }
    - { source: admin.key, name: admin.key }
    - { source: "{{ inventory_hostname }}.pem", name: node.pem }
    - { source: "{{ inventory_hostname }}.key", name: node.key }
  diff: false

- name: Read the current and the default configuration
  ansible.builtin.import_tasks: read_config.yaml

- name: Check the purpose and choose the memory limit
  ansible.builtin.import_tasks: memory.yaml

- name: Decide whether the Redis port is open
  ansible.builtin.import_tasks: redis_port.yaml

- name: Check the Sentinel port
  ansible.builtin.import_tasks: sentinel_port.yaml

- name: Check the members
  ansible.builtin.import_tasks: members.yaml

- name: Write the configuration, if the new release accepts it
  ansible.builtin.template:
    src: evenkeel.yaml.j2
    dest: "{{ evenkeel_config_file }}"
    mode: "0644"
    validate: "{{ evenkeel_release_dir }}/evenkeel config check %s"
  register: evenkeel_config_result

- name: Check that the release also accepts an unchanged configuration
  ansible.builtin.command:
    argv: ["{{ evenkeel_release_dir }}/evenkeel", config, check, "{{ evenkeel_config_file }}"]
  changed_when: false

- name: Read the settings from which the stop timeout follows
  ansible.builtin.import_tasks: effective_config.yaml

- name: Select the release for the next start
  ansible.builtin.file:
    src: "{{ evenkeel_release_dir }}"
    dest: "{{ evenkeel_install_dir }}/current"
    state: link

- name: Install the systemd unit
  when: evenkeel_service_manager == "systemd"
  block:
    - name: Read the release's unit
      ansible.builtin.slurp:
        src: "{{ evenkeel_release_dir }}/evenkeel.service"
      register: evenkeel_release_unit

    - name: Write the unit with this host's paths
      ansible.builtin.copy:
        dest: /etc/systemd/system/evenkeel.service
        mode: "0644"
        content: >-
          {{ evenkeel_release_unit.content | b64decode
             | replace("/usr/local/bin/evenkeel", evenkeel_binary)
             | replace("/etc/evenkeel/", evenkeel_config_dir ~ "/")
             | regex_replace("(?m)^TimeoutStopSec=.*", "TimeoutStopSec=" ~ evenkeel_stop_timeout_s)
             | replace("User=evenkeel", "User=" ~ evenkeel_user) | replace("Group=evenkeel", "")
             | replace("StateDirectory=evenkeel", "ReadWritePaths=" ~ evenkeel_data_dir) }}
      register: evenkeel_unit_result

- name: Check whether the node runs
  ansible.builtin.command:
    argv: >-
      {{ ["systemctl", "is-active", "evenkeel"] if evenkeel_service_manager == "systemd"
         else ["start-stop-daemon", "--status", "--pidfile", evenkeel_pid_file, "--name", "evenkeel"] }}
  register: evenkeel_process
  changed_when: false
  failed_when: false
  check_mode: false

- name: Read what the node was started with
  ansible.builtin.command:
    argv: [cat, "{{ evenkeel_install_dir }}/started"]
  register: evenkeel_started_state
  changed_when: false
  failed_when: false
  check_mode: false

# After a rollback to a release without the command, the release that it replaces still has it.
- name: Find a release that has `cluster ready`
  ansible.builtin.shell: |
    for binary in {{ evenkeel_binary | quote }} {{ evenkeel_install_dir | quote }}/releases/*/evenkeel; do
      if "$binary" cluster ready --help >/dev/null 2>&1; then echo "$binary"; break; fi
    done
  register: evenkeel_ready_binary
  changed_when: false
  check_mode: false
