about: A link slows down step by step without breaking, and client-side caches keep no replaced value.
nodes: 3
lasts: 9s
clients: 2
think: 40ms
objects: [register]
objects_times: 8
workloads: [tracking]
knobs: { shard_count: 8 }
faults:
  - at: 2s
    times: 8
    every: 250ms
    fault: { slow-link: { from: node-1, to: node-2, latency: 350ms, lasts: 4s } }
