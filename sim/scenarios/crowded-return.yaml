about: A node comes back to shards that have all changed, with room for one of them at a time.
nodes: 3
lasts: 8s
clients: 4
think: 10ms
objects: [register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register]
knobs: { history: 0, shard_count: 2, segment_size: 262144, log_size_max: 10485760, memory_bytes: 65536, padding: 100000 }
faults:
  - at: 3s
    fault: { kill: { node: node-2, mode: process, down: 4s } }
