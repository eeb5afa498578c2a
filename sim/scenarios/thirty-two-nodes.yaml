about: A cluster of 32 nodes loses a leader, drains a node and replaces a disk.
nodes: 32
lasts: 8s
clients: 12
think: 40ms
objects: [register, counter, counter, text]
workloads: [zones, primary-replica]
faults:
  - at: 3s..4s
    fault: { kill-leader: { mode: process, down: 1s } }
  - at: 5s
    fault: { drain: { node: any, lasts: 1s } }
  - at: 7s
    fault: { wipe: { node: node-20, down: 500ms } }
