about: Nodes that are configured by name restart, and their sentinels agree on the master's name.
nodes: 3
lasts: 5s
clients: 1
think: 200ms
objects: [register]
workloads: [redis-port]
knobs: { shard_count: 2, names: true }
faults:
  - at: 1s
    fault: { kill: { node: node-3, mode: { power: shuffled }, down: 3s } }
  - at: 3s
    fault: { kill: { node: node-1, mode: process, down: 200ms } }
