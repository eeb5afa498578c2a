---
- name: Check evenkeel_redis_enabled
  ansible.builtin.assert:
    that: evenkeel_redis_enabled | string | lower in ["true", "false", "auto"]
    fail_msg: Set evenkeel_redis_enabled to true, false or auto.
    quiet: true

- name: Choose the state of the Redis port
  vars:
    # A new host follows the other hosts.
    evenkeel_was_open: >-
      {{ ([evenkeel_current_config.stdout] if evenkeel_current_config.stdout else evenkeel_current_configs)
         | select | map("from_yaml") | map(attribute="listen.redis", default="") | select | list | length > 0 }}
    evenkeel_is_possible: >-
      {{ (evenkeel_default_config.rc != 0 or "redis" in (evenkeel_default_config.stdout | from_yaml).listen)
         and evenkeel_config.cluster.mode | default("proxy") == "proxy"
         and evenkeel_redis_port | int != evenkeel_resp_port | int }}
  ansible.builtin.set_fact:
    evenkeel_opens_redis: >-
      {{ (evenkeel_is_possible and (evenkeel_is_new or evenkeel_was_open))
         if evenkeel_redis_enabled | string | lower == "auto" else evenkeel_redis_enabled | bool }}

# A node exits if the port is in use, so check it before any node stops.
- name: Check that the Redis port is free
  ansible.builtin.wait_for:
    host: "{{ evenkeel_local_address }}"
    port: "{{ evenkeel_redis_port }}"
    state: stopped
    timeout: 2
    msg: Port {{ evenkeel_redis_port }} is in use. Change evenkeel_redis_port, or set evenkeel_redis_enabled to false.
  when:
    - evenkeel_opens_redis
    - evenkeel_config.listen.redis is not defined
    # The node itself may hold the port.
    - evenkeel_current_config.stdout is not search(":" ~ evenkeel_redis_port ~ "[^0-9]")
