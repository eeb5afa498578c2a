about: Transactions across shards stay serializable while their coordinators and leaders crash.
nodes: 3
lasts: 12s
clients: 1
think: 200ms
objects: [register]
workloads: [bank]
knobs: { shard_count: 4, link: { latency_us: 2000 } }
faults:
  - at: 2s..3s
    times: 4
    every: 2s
    fault: { kill: { node: any, mode: process, down: 100ms..900ms } }
