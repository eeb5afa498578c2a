---
- name: Check evenkeel_members
  ansible.builtin.assert:
    that: evenkeel_members | string is match("([1-9]|1[0-6])$")
    fail_msg: Set evenkeel_members to a number from 1 to 16, not "{{ evenkeel_members }}".
    quiet: true

- name: Count the node's members
  ansible.builtin.set_fact:
    evenkeel_member_count: "{{ evenkeel_config.node.members | default(evenkeel_members) }}"

# The release checks the other conditions with the configuration.
- name: Check that the node can run several members
  when: evenkeel_member_count | int > 1
  block:
    - name: Check that the release has node.members
      ansible.builtin.assert:
        that: evenkeel_default_config.rc != 0 or (evenkeel_default_config.stdout | from_yaml).node.members is defined
        fail_msg: Several members need release 0.5.0 or later. Set evenkeel_members to 1.
        quiet: true

    - name: Check the number of members in the cluster
      vars:
        # A host that --limit excludes counts as one.
        evenkeel_member_total: >-
          {{ groups[evenkeel_group] | map("extract", hostvars) | map(attribute="evenkeel_member_count", default=1) | map("int") | sum }}
      ansible.builtin.assert:
        that: evenkeel_member_total | int <= 128
        fail_msg: The cluster would have {{ evenkeel_member_total }} members, but may have at most 128. Lower evenkeel_members.
        quiet: true

    - name: Check that the members share the memory
      ansible.builtin.assert:
        that: evenkeel_memory_limit != "none" or evenkeel_memory_max != "auto"
        fail_msg: Each member would get a budget of half the memory. Set evenkeel_node_memory_max, for example to 80%.
        quiet: true

    # A node exits if a port is in use, so check them before any node stops.
    - name: Check that the ports of the new members are free
      vars:
        evenkeel_current_count: '{{ (evenkeel_current_config.stdout | from_yaml or {}).node.members | default(1) }}'
        evenkeel_member_port: "{{ item[0] | int + item[1] * evenkeel_config.listen.member_port_step | default(1) | int }}"
      ansible.builtin.wait_for:
        host: "{{ evenkeel_local_address }}"
        port: "{{ evenkeel_member_port }}"
        state: stopped
        timeout: 2
        msg: Port {{ evenkeel_member_port }} of member {{ item[1] }} is in use. Set listen.member_port_step in evenkeel_config.
      loop: >-
        {{ [evenkeel_resp_port, evenkeel_peer_port] | product(range(evenkeel_current_count | int, evenkeel_member_count | int)) | list }}
