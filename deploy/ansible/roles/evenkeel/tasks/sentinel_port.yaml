---
- name: Check that the Sentinel port can be opened
  when: evenkeel_sentinel_enabled | bool
  block:
    - name: Check that the release and the mode allow the Sentinel port
      ansible.builtin.assert:
        that:
          - evenkeel_default_config.rc != 0 or "sentinel" in (evenkeel_default_config.stdout | from_yaml).listen
          - evenkeel_config.cluster.mode | default("proxy") == "proxy"
        fail_msg: The Sentinel port needs proxy mode and release 0.5.0 or later. Set evenkeel_sentinel_enabled to false.
        quiet: true

    - name: Check that the Redis port is open
      ansible.builtin.assert:
        that: evenkeel_config.listen.redis | default(evenkeel_opens_redis) is truthy
        fail_msg: The Sentinel port needs the Redis port. Set evenkeel_redis_enabled to true.
        quiet: true

    # A node exits if the port is in use, so check it before any node stops.
    - name: Check that the Sentinel port is free
      ansible.builtin.wait_for:
        host: "{{ evenkeel_local_address }}"
        port: "{{ evenkeel_sentinel_port }}"
        state: stopped
        timeout: 2
        msg: Port {{ evenkeel_sentinel_port }} is in use. Change evenkeel_sentinel_port, or set evenkeel_sentinel_enabled to false.
      when:
        - evenkeel_config.listen.sentinel is not defined
        # The node itself may hold the port.
        - evenkeel_current_config.stdout is not search(":" ~ evenkeel_sentinel_port ~ "[^0-9]")
