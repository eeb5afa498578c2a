about: The leader among five nodes crashes, and later stalls. Nodes without a replica follow at once.
nodes: 5
lasts: 10s
clients: 1
think: 200ms
objects: [register]
workloads: [one-failure, swaps]
knobs: { shard_count: 1, client_timeout: 10s, request_timeout: 1800ms }
faults:
  - at: 1500ms..2s
    fault: { kill-leader: { mode: process, down: 2500ms } }
  - at: 6s..6500ms
    fault: { pause-leader: { lasts: 2500ms } }
