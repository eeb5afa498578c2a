about: A primary with clients is partitioned; later it loses its replica and then crashes.
nodes: 3
lasts: 14s
clients: 1
think: 100ms
objects: [register]
workloads: [primary-replica]
faults:
  - at: 2s..2.5s
    fault: { partition: { cut: { halves: [any] }, lasts: 2s } }
  - at: 7s
    fault: { partition: { cut: { pair: [node-1, node-2] }, lasts: 3s } }
  - at: 9s..9.5s
    fault: { kill: { node: node-1, death: process, down: 1.5s } }
  - at: 12s
    fault: { partition: { cut: { deaf: any }, lasts: 1.5s } }
