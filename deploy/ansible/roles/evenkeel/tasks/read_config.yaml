---
- name: Read the current configuration
  ansible.builtin.shell: |
    [ ! -e {{ evenkeel_config_file | quote }} ] || cat {{ evenkeel_config_file | quote }}
  register: evenkeel_current_config
  changed_when: false
  check_mode: false

# In check mode, the release may not be unpacked.
- name: Read the release's default configuration
  ansible.builtin.command:
    argv: ["{{ evenkeel_release_dir }}/evenkeel", config, default]
  register: evenkeel_default_config
  changed_when: false
  failed_when: evenkeel_default_config.rc != 0 and not ansible_check_mode
  check_mode: false
