about: Connections break and lose replication batches, and primaries crash soon afterwards.
nodes: 3
lasts: 14s
clients: 1
think: 100ms
objects: [register]
workloads: [primary-replica]
faults:
  - at: 1s
    fault: { network: { faults: { latency_us: 2000, corrupt_ppm: 10000, reset_ppm: 5000, duplicate_ppm: 10000 }, lasts: 12s } }
  - at: 2s..3s
    times: 6
    every: 2s
    fault: { kill: { node: any, mode: process, down: 50ms..300ms } }
