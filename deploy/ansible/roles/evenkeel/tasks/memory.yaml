---
- name: Check evenkeel_purpose
  ansible.builtin.assert:
    that: evenkeel_purpose in evenkeel_purpose_keyspaces | list
    fail_msg: Set evenkeel_purpose to {{ evenkeel_purpose_keyspaces | join(" or ") }}, not "{{ evenkeel_purpose }}".
    quiet: true

- name: Identify the machine, and whether the release has node.memory_max
  ansible.builtin.set_fact:
    # Cloned machines can have the same name or ID.
    evenkeel_machine: >-
      {{ ansible_facts.nodename | default(inventory_hostname) }} {{ ansible_facts.machine_id | default("") }}
      {{ ansible_facts.default_ipv4.address | default("") }}
    evenkeel_supports_limit: >-
      {{ evenkeel_default_config.rc != 0 or (evenkeel_default_config.stdout | from_yaml).node.memory_max is defined }}

- name: Check that the release supports the purpose and the limit
  ansible.builtin.assert:
    that: evenkeel_supports_limit or (evenkeel_purpose == "store" and evenkeel_node_memory_max in ["auto", "none"])
    fail_msg: With a release before 0.4.0, set evenkeel_purpose to store and evenkeel_node_memory_max to auto.
    quiet: true

- name: Choose the memory limit
  vars:
    evenkeel_nodes_on_machine: >-
      {{ groups[evenkeel_group] | map("extract", hostvars) | map(attribute="evenkeel_machine", default="")
         | select("eq", evenkeel_machine) | list | length }}
    # A new host follows the other hosts.
    evenkeel_starts_with_limit: >-
      {{ (evenkeel_current_configs | select | map("from_yaml") | map(attribute="node.memory_max", default="") | select | list | length > 0)
         if evenkeel_current_configs | select | list
         else (evenkeel_purpose != "store" or (evenkeel_is_new and evenkeel_memory_max == "auto")) }}
  ansible.builtin.set_fact:
    evenkeel_memory_limit: >-
      {%- if evenkeel_config.node.memory_max is defined -%}
        {{ evenkeel_config.node.memory_max or "none" }}
      {%- elif evenkeel_node_memory_max != "auto" -%}
        {{ evenkeel_node_memory_max or "none" }}
      {%- elif evenkeel_supports_limit and evenkeel_current_config.stdout -%}
        {{ (evenkeel_current_config.stdout | from_yaml).node.memory_max | default("none", true) }}
      {%- elif evenkeel_supports_limit and evenkeel_starts_with_limit -%}
        {{ 80 // evenkeel_nodes_on_machine | int }}%
      {%- else -%}
        none
      {%- endif -%}
