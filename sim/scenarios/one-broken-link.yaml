about: One link breaks, and later one direction of another. Clients of both ends get their replies.
nodes: 3
lasts: 17s
clients: 1
think: 200ms
objects: [register]
workloads: [one-failure, swaps]
knobs: { shard_count: 1, client_timeout: 10s, request_timeout: 1800ms }
faults:
  - at: 1500ms
    fault: { partition: { cut: { pair: [node-1, node-2] }, lasts: 6s } }
  - at: 9500ms
    fault: { slow-link: { from: node-3, to: node-1, latency: 3600s, lasts: 6s } }
