about: Bits turn over on one node's disk; others have what it lost.
nodes: 3
lasts: 12s
clients: 5
think: 5ms
objects: [register, register, register, register, register, register, register, register]
knobs: { padding: 6000, memory_bytes: 4096, scrub_interval: 1s }
faults:
  - at: 3s
    times: 4
    every: 1500ms
    fault: { rot: { node: node-2, rot: flip, sectors: 2 } }
  - at: 8s
    fault: { kill: { node: node-2, mode: process, down: 300ms } }
