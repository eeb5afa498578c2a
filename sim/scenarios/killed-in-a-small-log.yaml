about: All nodes are killed one after the other, and their small logs have room again.
nodes: 3
lasts: 14s
clients: 5
think: 5ms
objects: [register, register, register, register]
knobs: { segment_size: 262144, log_size_max: 4194304, padding: 6000, memory_bytes: 4096 }
faults:
  - at: 1s..4s
    times: 2
    every: 4s
    fault: { kill: { node: node-1, mode: process, down: 100ms } }
  - at: 1s..4s
    times: 2
    every: 4s
    fault: { kill: { node: node-2, mode: process, down: 100ms } }
  - at: 1s..4s
    times: 2
    every: 4s
    fault: { kill: { node: node-3, mode: process, down: 100ms } }
