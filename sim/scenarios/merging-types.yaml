about: Counters and collections take writes on both sides of a partition, and while a replica restarts.
nodes: 3
lasts: 6s
clients: 1
think: 100ms
objects: [register]
workloads: [merging-types]
faults:
  - at: 1s..1.5s
    fault: { partition: { cut: { halves: [any] }, lasts: 2s } }
  - at: 4s..5s
    fault: { kill: { node: any, mode: { power: shuffled }, down: 300ms } }
