about: Two choose while the third is away; one of them dies, and the other's log goes bad.
nodes: 3
lasts: 10s
clients: 5
think: 20ms
objects: [journal, register, counter]
knobs: { shard_count: 2, segment_size: 4194304 }
faults:
  - at: 1s
    fault: { kill: { node: node-3, mode: process, down: 2200ms } }
  - at: 3s
    fault: { kill: { node: node-1, mode: process, down: 3s } }
  - at: 3s
    fault: { kill: { node: node-2, mode: process, down: 200ms } }
  - at: 3100ms
    fault: { rot: { node: node-2, rot: flip, sectors: 12 } }
