# Opens the Redis port. Copy it to compose.override.yaml, which Compose merges into compose.yaml.
# If a port of this machine is in use, change the first of the two port numbers in the copy.
services:
  node-1:
    environment: { EVENKEEL_LISTEN_REDIS: "0.0.0.0:6379" }
    ports: ["127.0.0.1:6379:6379"]
  node-2:
    environment: { EVENKEEL_LISTEN_REDIS: "0.0.0.0:6379" }
    ports: ["127.0.0.1:6380:6379"]
  node-3:
    environment: { EVENKEEL_LISTEN_REDIS: "0.0.0.0:6379" }
    ports: ["127.0.0.1:6381:6379"]
