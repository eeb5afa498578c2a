about: One hash slot has so many keys that checkpoints write its index in slices, while nodes lose power.
nodes: 3
lasts: 14s
clients: 1
think: 100ms
objects: [register]
workloads: [many-keys]
knobs: { ranges: true, buggify: [engine/short-replay] }
faults:
  - at: 3s..5s
    times: 3
    every: 3s
    fault: { kill: { node: any, mode: { power: shuffled }, down: 100ms..500ms } }
  - at: 12s..13s
    fault: { kill-all: { tearing: shuffled, down: 200ms } }
