about: Some answers are lost, others late; who reads a key twice is told of no older state.
nodes: 3
lasts: 6s
clients: 1
think: 200ms
objects: [register]
knobs: { shard_count: 1, counters: true, buggify: [node/answer-lost, node/answer-late] }
faults:
  - at: 2s..4s
    fault: { partition: { cut: { inbound: any }, lasts: 1010ms..1200ms } }
