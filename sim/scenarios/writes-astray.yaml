about: Blocks of one disk land on others that look much the same; no older value is taken for the last one.
nodes: 3
lasts: 6s
clients: 3
think: 100ms
objects: [register]
knobs: { memory_bytes: 1, replica_readers: 3, segment_size: 4194304 }
faults:
  - at: 1s..1400ms
    times: 8
    every: 500ms
    fault: { rot: { node: node-2, rot: misdirect, sectors: 100 } }
