about: Primaries are killed, paused and stopped while keyspaces are created and dropped.
nodes: 3
lasts: 14s
clients: 1
think: 100ms
objects: [register]
workloads: [primary-replica]
faults:
  - at: 2s..3s
    times: 2
    every: 6s
    fault: { kill: { node: any, mode: process, down: 50ms..1.5s } }
  - at: 5s..6s
    fault: { pause: { node: any, lasts: 300ms..1.5s } }
  - at: 11s..12s
    fault: { terminate: { node: any, down: 100ms..500ms } }
