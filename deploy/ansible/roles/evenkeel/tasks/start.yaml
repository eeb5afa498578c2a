---
- name: Start the node with systemd
  ansible.builtin.systemd_service:
    name: evenkeel
    state: started
    enabled: true
    daemon_reload: true
    no_block: true
  when: evenkeel_service_manager == "systemd"

- name: Start the node with start-stop-daemon
  ansible.builtin.command:
    argv: >-
      {{ ["start-stop-daemon", "--start", "--background", "--make-pidfile", "--pidfile", evenkeel_pid_file,
          "--output", evenkeel_data_dir ~ "/evenkeel.log"]
         + ([] if evenkeel_user == ansible_facts.user_id else ["--chuid", evenkeel_user])
         + ["--exec", evenkeel_binary, "--", "serve", "--config", evenkeel_config_file] }}
  changed_when: true
  when: evenkeel_service_manager == "start-stop-daemon"

- name: Record what the node was started with
  ansible.builtin.copy:
    dest: "{{ evenkeel_install_dir }}/started"
    content: "{{ evenkeel_wanted_state }}"
    mode: "0644"
