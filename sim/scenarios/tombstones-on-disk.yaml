about: A cut-off replica has more tombstones than it lists in memory, and purges them after healing.
nodes: 3
lasts: 5s
clients: 1
think: 100ms
objects: [register]
workloads: [merging-types]
knobs: { buggify: [node/key-by-key] }
faults:
  - at: 500ms..1s
    fault: { partition: { cut: { halves: [any] }, lasts: 4s } }
