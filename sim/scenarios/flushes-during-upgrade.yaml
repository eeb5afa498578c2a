about: Before a flush has its record, keys are flushed one by one while others append to them.
nodes: 3
lasts: 12s
clients: 2
think: 50ms
objects: [register, counter]
knobs: { shard_count: 2, flushes: true, buggify: [node/key-by-key] }
settings: { cluster_version: 6 }
faults:
  - at: 1s..2s
    times: 5
    every: 1s
    fault: { transfer-leader: { to: any } }
  - at: 7s..8s
    times: 2
    every: 2s
    fault: { kill-leader: { mode: process, down: 100ms..900ms } }
