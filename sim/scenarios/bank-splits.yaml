about: Transactions span Raft ranges that split one key at a time, while nodes crash.
nodes: 4
lasts: 12s
clients: 1
think: 200ms
objects: [register]
workloads: [bank, splits, raft]
knobs: { link: { latency_us: 2000 }, buggify: [node/key-by-key] }
faults:
  - at: 2s..3s
    times: 4
    every: 2s
    fault: { kill: { node: any, mode: process, down: 100ms..900ms } }
