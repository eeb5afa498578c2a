about: A primary with clients is partitioned; later it loses its replica and then crashes.
nodes: 3
lasts: 16s
clients: 1
think: 100ms
objects: [register]
workloads: [primary-replica]
faults:
  - at: 2s..2.5s
    fault: { partition: { cut: { halves: [any] }, lasts: 2s } }
  - at: 6s
    fault: { partition: { cut: { halves: [node-2] }, lasts: 2s } }
  - at: 7900ms
    fault: { kill: { node: node-1, mode: process, down: 5s } }
  - at: 14s
    fault: { partition: { cut: { inbound: any }, lasts: 1.5s } }
