about: Large hashes, strings and sparse bitmaps move in parts and are combined, while nodes are killed.
nodes: 3
lasts: 6s
clients: 1
think: 100ms
objects: [register]
workloads: [transfers]
knobs: { link: { latency_us: 3000 }, buggify: [node/key-by-key] }
faults:
  - at: 2s..3s
    times: 2
    every: 2s
    fault: { kill: { node: any, mode: process, down: 100ms..700ms } }
