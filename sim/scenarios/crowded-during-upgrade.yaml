about: The same as `crowded-return`, between releases that exchange no live copies.
nodes: 3
lasts: 8s
clients: 4
think: 10ms
objects: [register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register]
knobs: { history: 0, shard_count: 2, segment_size: 262144, log_size_max: 10485760, memory_bytes: 65536, padding: 100000 }
settings: { live_copies: 0 }
faults:
  - at: 3s
    fault: { kill: { node: node-2, mode: process, down: 4s } }
