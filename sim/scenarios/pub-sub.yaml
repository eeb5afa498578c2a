about: The network duplicates and corrupts frames, and messages arrive at most once and in order.
nodes: 3
lasts: 5s
clients: 1
think: 200ms
objects: [register]
workloads: [pub-sub]
faults:
  - at: 1s
    fault: { network: { faults: { duplicate_ppm: 50000, corrupt_ppm: 1000 }, lasts: 3s } }
  - at: 2s..3s
    fault: { kill: { node: any, mode: process, down: 500ms } }
