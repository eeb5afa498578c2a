about: Blocks of one disk land on others that look much the same; no older value is taken for the last one.
nodes: 3
lasts: 6s
clients: 3
think: 40ms
objects: [register, register, lock, lock]
knobs: { memory_bytes: 1, replica_readers: 3, segment_size: 4194304 }
faults:
  - at: 1s..1400ms
    times: 20
    every: 200ms
    fault: { rot: { node: node-2, rot: misdirect, sectors: 300 } }
