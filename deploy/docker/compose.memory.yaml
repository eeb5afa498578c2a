# Replaces the separate budgets of cluster.yaml with one limit for each node; see
# docs/deployment/docker.md. 100% refers to `mem_limit` in compose.yaml. Without that, give a size.
x-memory: &memory
  environment:
    EVENKEEL_NODE_MEMORY_MAX: 100%
    EVENKEEL_KEYSPACES_DEFAULT_MEMORY_MAX: auto
    EVENKEEL_KEYSPACES_CACHE_MEMORY_MAX: auto
    EVENKEEL_LIMITS_CLIENT_MEMORY_MAX: auto

services:
  node-1: *memory
  node-2: *memory
  node-3: *memory
