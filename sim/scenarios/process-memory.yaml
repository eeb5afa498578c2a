about: The memory outside the stores changes, and the values in memory make room for it.
nodes: 3
lasts: 5s
clients: 3
think: 10ms
objects: [register, register, register, register, register, register, register, register, register, register, register, register]
knobs: { shard_count: 2, cold_objects: 11, padding: 8000 }
settings: { memory_pool_kib: 128 }
faults:
  - at: 2s..3s
    fault: { kill: { node: any, mode: process, down: 300ms } }
