about: A drain during a partition costs `shared` a copy, and the balance after it has no quorum.
nodes: 3
lasts: 20s
clients: 1
think: 100ms
objects: [register]
workloads: [primary-replica]
faults:
  - at: 1s
    fault: { partition: { cut: { halves: [node-3] }, lasts: 18s } }
  - at: 5s
    fault: { drain: { node: node-1, lasts: 2s } }
  - at: 6s
    fault: { kill: { node: node-2, mode: process, down: 12s } }
