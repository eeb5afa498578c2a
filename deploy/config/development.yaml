# One node on this machine, without TLS or authentication:
#   evenkeel serve --config development.yaml
# For three nodes, run `evenkeel up` instead. `evenkeel config default` prints every key.

node:
  dir: evenkeel-data/development

listen:
  resp: 127.0.0.1:7001
  # For Redis applications. Change it if a Redis uses this port.
  redis: 127.0.0.1:6379
  # REST, gRPC, the metrics, and the console at http://127.0.0.1:8001/.
  http: 127.0.0.1:8001
  thrift: 127.0.0.1:9001

cluster:
  # Few shards use less CPU when idle.
  shards: 8

storage:
  disk_bytes_max: 2 GiB
