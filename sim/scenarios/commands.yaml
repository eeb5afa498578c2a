about: Every data command is checked against the model while nodes crash and leaders change.
nodes: 3
lasts: 10s
clients: 1
think: 100ms
objects: [register]
workloads: [commands]
knobs: { shard_count: 4, ranges: true }
faults:
  - at: 1s..2s
    times: 3
    every: 3s
    fault: { kill: { node: any, mode: process, down: 100ms..900ms } }
  - at: 2s..3s
    times: 3
    every: 2s
    fault: { transfer-leader: { to: any } }
  - at: 5s..7s
    fault: { isolate-leader: { lasts: 500ms..1.5s } }
