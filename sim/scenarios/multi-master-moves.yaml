about: Multi-master shards move while one node is drained and another loses its disk.
nodes: 5
lasts: 10s
clients: 1
think: 100ms
objects: [register]
workloads: [multi-master]
faults:
  - at: 2s..2.5s
    fault: { drain: { node: node-1, lasts: 3s } }
  - at: 3s..4s
    fault: { partition: { cut: { halves: [any] }, lasts: 1s } }
  - at: 7s..8s
    fault: { wipe: { node: node-2, down: 500ms } }
