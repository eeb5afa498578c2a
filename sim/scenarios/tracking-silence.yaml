about: A link is cut, and client-side caches on both of its ends keep no replaced value.
nodes: 3
lasts: 12s
clients: 1
think: 200ms
objects: [register]
workloads: [tracking]
knobs: { shard_count: 4 }
# From version 6 on, a relay ends the silence.
settings: { cluster_version: 5 }
faults:
  - at: 2s
    fault: { partition: { cut: { pair: [node-1, node-2] }, lasts: 10s } }
