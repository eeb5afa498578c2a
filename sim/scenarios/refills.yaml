about: Transactions flush and refill keyspaces with one shard while leaders and primaries change.
nodes: 3
lasts: 6s
clients: 1
think: 100ms
objects: [register]
workloads: [refills, commands]
knobs: { link: { latency_us: 3000 } }
faults:
  - at: 2s..3s
    times: 2
    every: 2s
    fault: { kill: { node: any, mode: process, down: 100ms..700ms } }
