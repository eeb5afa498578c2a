about: Multi-master shards move while links are down, nodes are drained and one loses its disk.
nodes: 5
lasts: 10s
clients: 1
think: 100ms
objects: [register]
workloads: [multi-master]
faults:
  - at: 1s
    fault: { partition: { cut: { pair: [node-2, node-3] }, lasts: 8s } }
  - at: 1s
    fault: { partition: { cut: { pair: [node-1, node-4] }, lasts: 8s } }
  - at: 2s..2.5s
    times: 3
    every: 2s
    fault: { drain: { node: any, lasts: 1s } }
  - at: 9s
    fault: { wipe: { node: node-5, down: 500ms } }
