about: Seven voters become five; then a majority of the five is cut off from a majority of the seven.
nodes: 7
lasts: 9s
clients: 2
think: 60ms
objects: [register]
workloads: [primary-replica]
faults:
  - at: 4s..5s
    fault: { partition: { cut: { halves: [node-1, node-2, node-3] }, lasts: 3s } }
