about: A zone is cut off until its placement voters are replaced; then a disk and all power fail.
nodes: 7
lasts: 21s
clients: 3
think: 60ms
objects: [register, counter]
workloads: [zones, primary-replica]
faults:
  - at: 3s
    fault: { partition: { cut: { halves: [node-2, node-5] }, lasts: 13s..15s } }
  - at: 18s
    fault: { wipe: { node: node-3, down: 500ms } }
  - at: 20s
    fault: { kill-all: { tearing: lose-all, down: 300ms } }
