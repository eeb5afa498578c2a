about: A node comes back after others have written much, and is killed again and again before it is done.
nodes: 3
lasts: 20s
clients: 6
think: 4ms
objects: [register, register, register, register]
knobs: { segment_size: 262144, padding: 6000, memory_bytes: 65536, history: 0, shard_count: 4 }
faults:
  - at: 2s..3s
    times: 4
    every: 4500ms
    fault: { kill: { node: node-1, mode: process, down: 1500ms } }
  - at: 4s..5s
    times: 4
    every: 4500ms
    fault: { kill: { node: node-1, mode: process, down: 20ms } }
  - at: 4s..5s
    times: 4
    every: 4500ms
    fault: { kill: { node: node-1, mode: process, down: 20ms } }
  - at: 4s..6s
    times: 4
    every: 4500ms
    fault: { kill: { node: node-1, mode: process, down: 20ms } }
