---
# The release converts durations to milliseconds and adds its defaults. It has already accepted the
# file, so this fails only in check mode, or with 0.1.0, which lacks the command.
- name: Read the effective configuration
  ansible.builtin.command:
    argv: ["{{ evenkeel_release_dir }}/evenkeel", config, show, "{{ evenkeel_config_file }}"]
  register: evenkeel_effective_config
  changed_when: false
  failed_when: false
  check_mode: false
