about: Clients page through a range of keys that others write, while leaders change and nodes die.
nodes: 3
lasts: 16s
clients: 2
think: 20ms
objects: [register, counter]
knobs: { ranges: true, shard_count: 8 }
faults:
  - at: 500ms..1s
    times: 7
    every: 2s
    fault: { kill: { node: any, mode: process, down: 100ms } }
  - at: 1s..2s
    times: 12
    every: 1s
    fault: { transfer-leader: { to: any } }
  - at: 4s..8s
    fault: { kill: { node: any, mode: { power: shuffled }, down: 100ms } }
  - at: 9s..12s
    fault: { terminate: { node: any, down: 100ms } }
