about: A leader is cut off and deposed; a voter's log goes bad; the old leader's words arrive.
nodes: 3
lasts: 8s
clients: 5
think: 20ms
objects: [journal, register, counter, register, journal, register]
knobs: { shard_count: 8, segment_size: 4194304 }
faults:
  # The messages of node-1 are queued until it reconnects.
  - at: 990ms
    fault: { reset: { left: node-1, right: node-2 } }
  - at: 1s
    fault: { partition: { cut: { halves: [node-1] }, lasts: 1300ms } }
  - at: 2s
    fault: { kill: { node: node-3, mode: process, down: 3s } }
  - at: 2s
    fault: { kill: { node: node-2, mode: process, down: 200ms } }
  - at: 2100ms
    fault: { rot: { node: node-2, rot: flip, sectors: 8 } }
