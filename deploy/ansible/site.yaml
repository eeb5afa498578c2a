---
# Installs a cluster, or changes its release or configuration one node at a time.
- name: Install or upgrade Evenkeel
  hosts: evenkeel
  become: "{{ evenkeel_become | default(true) }}"
  any_errors_fatal: true
  roles:
    - evenkeel
