about: Coordinators stall for so long that the prepared shards resolve their transactions.
nodes: 3
lasts: 25s
clients: 1
think: 200ms
objects: [register]
workloads: [bank]
knobs: { shard_count: 4, link: { latency_us: 10000 }, client_timeout: 5s, request_timeout: 3s }
faults:
  - at: 2s..3s
    times: 8
    every: 2800ms
    fault: { pause-leader: { lasts: 1.9s } }
