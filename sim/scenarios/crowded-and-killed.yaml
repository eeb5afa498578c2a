about: The same as `crowded-return`, and nodes lose power while the one that came back makes room.
nodes: 3
lasts: 16s
clients: 4
think: 10ms
objects: [register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register]
knobs: { history: 0, shard_count: 2, segment_size: 262144, log_size_max: 10485760, memory_bytes: 65536, padding: 100000 }
faults:
  - at: 3s
    fault: { kill: { node: node-2, mode: process, down: 4s } }
  - at: 7200ms..8500ms
    times: 6
    every: 1300ms
    fault: { kill: { node: any, mode: { power: shuffled }, down: 10ms..300ms } }
