about: Two sides of a partition declare each other dead, and a node restarts as it heals.
nodes: 5
lasts: 9s
clients: 2
think: 40ms
objects: [register, counter]
workloads: [gossip]
faults:
  - at: 1s..2s
    fault: { partition: { cut: { halves: [node-1, node-2] }, lasts: 5s } }
  - at: 5s..8s
    fault: { kill: { node: any, mode: process, down: 500ms } }
