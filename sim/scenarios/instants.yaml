about: Commands over several keys or all keys stay atomic across shards while leaders and primaries change.
nodes: 3
lasts: 7s
clients: 1
think: 200ms
objects: [register]
workloads: [instants]
knobs: { link: { latency_us: 2000 } }
faults:
  - at: 4s..5s
    times: 2
    every: 1s
    fault: { kill: { node: any, mode: process, down: 100ms..700ms } }
