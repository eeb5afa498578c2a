about: Both sides of a partition write to multi-master keyspaces, and then two disks stall.
nodes: 3
lasts: 8s
clients: 1
think: 100ms
objects: [register]
workloads: [multi-master]
faults:
  - at: 1.5s..2s
    fault: { partition: { cut: { halves: [any] }, lasts: 3s } }
  - at: 6s
    fault: { disk-stall: { node: node-2, stall: 100ms, lasts: 2s } }
  - at: 6s
    fault: { disk-stall: { node: node-3, stall: 100ms, lasts: 2s } }
