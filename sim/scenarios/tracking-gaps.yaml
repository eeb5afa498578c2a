about: Connections between nodes are reset, and client-side caches keep no replaced value.
nodes: 3
lasts: 9s
clients: 1
think: 200ms
objects: [register]
workloads: [tracking]
knobs: { shard_count: 4, link: { latency_us: 10000 } }
faults:
  - at: 3000ms
    times: 5
    every: 600ms
    fault: { reset: { left: node-1, right: node-2 } }
  - at: 3200ms
    times: 5
    every: 600ms
    fault: { reset: { left: node-2, right: node-3 } }
  - at: 3400ms
    times: 5
    every: 600ms
    fault: { reset: { left: node-3, right: node-1 } }
