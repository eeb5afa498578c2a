about: Nine nodes are balanced over three zones; one zone is cut off, and later a node loses its disk.
nodes: 9
lasts: 12s
clients: 4
think: 20ms
objects: [register, register, counter, text]
workloads: [zones, primary-replica, paxos-keyspaces]
faults:
  - at: 2s
    fault: { drain: { node: any, lasts: 1s } }
  - at: 5s..6s
    fault: { partition: { cut: { halves: [node-1, node-4, node-7] }, lasts: 3s } }
  - at: 10s
    fault: { wipe: { node: node-5, down: 500ms } }
