about: A multi-master replica misses deletes for a long time, and the others restart and lose hints.
nodes: 3
lasts: 12s
clients: 1
think: 100ms
objects: [register]
workloads: [multi-master]
faults:
  - at: 2.5s..3s
    fault: { kill: { node: node-3, mode: { power: shuffled }, down: 8.5s } }
  - at: 9s..9.5s
    fault: { kill: { node: node-1, mode: process, down: 200ms } }
  - at: 10s..10.5s
    fault: { kill: { node: node-2, mode: { power: lose-all }, down: 200ms } }
