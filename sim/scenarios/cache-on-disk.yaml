about: Caches overflow to disks, and nodes are killed, stopped, and lose power.
nodes: 3
lasts: 16s
clients: 2
think: 20ms
objects: [register, counter]
knobs: { cache_disk: true }
faults:
  - at: 2s..4s
    times: 4
    every: 3s
    fault: { kill: { node: any, mode: process, down: 100ms } }
  - at: 3s..5s
    times: 2
    every: 5s
    fault: { kill: { node: any, mode: { power: shuffled }, down: 100ms } }
  - at: 4s..8s
    fault: { terminate: { node: any, down: 100ms } }
