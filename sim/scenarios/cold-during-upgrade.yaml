about: The same as `crowded-and-cold`, between releases that exchange no live copies.
nodes: 3
lasts: 9s
clients: 4
think: 100ms
objects: [register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register]
knobs: { cold_objects: 40, shard_count: 1, segment_size: 1048576, log_size_max: 35651584, memory_bytes: 65536, padding: 249500 }
promises: { lag_max: 3s }
settings: { live_copies: 0 }
faults:
  - at: 2s
    fault: { kill: { node: node-2, mode: process, down: 3s } }
