about: A multi-master replica misses renewals in a long partition, and another one loses its disk.
nodes: 3
lasts: 11s
clients: 1
think: 100ms
objects: [register]
workloads: [multi-master, multi-master-commands]
knobs: { request_timeout: 200ms }
faults:
  - at: 3s..3.5s
    fault: { partition: { cut: { halves: [node-1] }, lasts: 5s } }
  - at: 10s..10.5s
    fault: { wipe: { node: node-3, down: 200ms } }
