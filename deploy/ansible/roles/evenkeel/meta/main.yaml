---
galaxy_info:
  role_name: evenkeel
  namespace: evenkeel
  author: The Evenkeel project
  description: Installs an Evenkeel cluster and upgrades it node by node.
  license: Apache-2.0
  min_ansible_version: "2.16"
dependencies: []
