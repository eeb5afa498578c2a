about: A cache on disk takes more than its logs hold. One log is smaller, and a node is away.
nodes: 3
lasts: 7s
clients: 1
think: 100ms
objects: [register]
workloads: [eviction, untouched-keys]
knobs: { segment_size: 262144, log_size_max: 10485760 }
faults:
  - at: 2s..3s
    fault: { kill: { node: any, mode: process, down: 500ms..3s } }
