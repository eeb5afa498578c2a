---
- name: Wait until all members are connected and have their data, and all shards have settled
  ansible.builtin.command:
    argv: "{{ item }}"
  loop: "{{ evenkeel_checks if evenkeel_ready_binary.stdout else evenkeel_fallback_checks }}"
  loop_control:
    label: "{{ item[1:3] | join(' ') }}"
  register: evenkeel_check
  until: evenkeel_check.rc == 0
  retries: "{{ evenkeel_wait_s }}"
  delay: 1
  changed_when: false
