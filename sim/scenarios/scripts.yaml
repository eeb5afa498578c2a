about: Scripts read values from disk, and stay atomic while leaders crash.
nodes: 3
lasts: 5s
clients: 1
think: 200ms
objects: [register]
workloads: [scripts]
knobs: { shard_count: 4, memory_bytes: 512 }
faults:
  - at: 1s..2s
    times: 2
    every: 2s
    fault: { kill-leader: { mode: process, down: 100ms..900ms } }
