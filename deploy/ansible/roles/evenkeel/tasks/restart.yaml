---
- name: Wait until the cluster can lose a node
  ansible.builtin.import_tasks: wait.yaml

# The node transfers its leaderships before it exits.
- name: Stop the node with systemd
  ansible.builtin.systemd_service:
    name: evenkeel
    state: stopped
  when: evenkeel_service_manager == "systemd"

# The timeout covers the largest node.shutdown_delay_ms and node.shutdown_timeout_ms, because the node
# may have earlier settings.
- name: Stop the node with start-stop-daemon
  ansible.builtin.command:
    argv: [start-stop-daemon, --stop, --retry, TERM/4210/KILL/5, --remove-pidfile, --pidfile, "{{ evenkeel_pid_file }}", --name, evenkeel]
  changed_when: true
  when: evenkeel_service_manager == "start-stop-daemon"

- name: Start the node again
  ansible.builtin.import_tasks: start.yaml

- name: Wait until the node has caught up
  ansible.builtin.import_tasks: wait.yaml
