about: The only server goes from four members to one and back, and loses power while its shards move.
nodes: 4
lasts: 10s
clients: 3
think: 30ms
objects: [register, counter, text]
settings: { members: 4, members_after_restart: 1 }
knobs: { shard_count: 4 }
faults:
  - at: 500ms..3s
    times: 2
    every: 4s
    fault: { terminate: { node: node-1, down: 100ms..600ms } }
  - at: 1s..4s
    times: 2
    every: 4s
    fault: { kill: { node: node-1, mode: { power: shuffled }, down: 100ms..600ms } }
