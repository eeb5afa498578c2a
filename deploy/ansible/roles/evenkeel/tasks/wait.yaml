---
- name: Wait until this node is ready, all members are connected and all shards have settled
  ansible.builtin.command:
    argv: "{{ [evenkeel_binary] + item }}"
  loop:
    - [health, --config, "{{ evenkeel_config_file }}"]
    - "{{ ['cluster', 'nodes'] + evenkeel_client_options }}"
    - "{{ ['cluster', 'status'] + evenkeel_client_options }}"
  loop_control:
    label: "{{ item[:2] | join(' ') }}"
  register: evenkeel_check
  until: evenkeel_check.rc == 0
  retries: "{{ evenkeel_wait_s }}"
  delay: 1
  changed_when: false
