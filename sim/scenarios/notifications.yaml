about: Leaders change under writes, and a subscriber gets every notification or is disconnected.
nodes: 3
lasts: 12s
clients: 1
think: 200ms
objects: [register]
workloads: [notifications]
knobs: { shard_count: 4, link: { latency_us: 10000 } }
faults:
  - at: 2s..3s
    times: 2
    every: 4s
    fault: { kill: { node: any, mode: process, down: 2s } }
  - at: 1s
    times: 8
    every: 1300ms
    fault: { transfer-leader: { to: any } }
