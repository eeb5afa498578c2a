about: Servers restart with fewer and then more members, while others crash or are cut off.
nodes: 6
lasts: 12s
clients: 3
think: 30ms
objects: [register, counter, text]
workloads: [primary-replica, paxos-keyspaces]
settings: { members: 2, members_after_restart: 1 }
knobs: { shard_count: 4 }
faults:
  - at: 300ms..3s
    times: 3
    every: 3s
    fault: { terminate: { node: any, down: 100ms..600ms } }
  - at: 2s..5s
    times: 2
    every: 4s
    fault: { kill: { node: any, mode: { power: shuffled }, down: 100ms..600ms } }
  - at: 4s..8s
    fault: { isolate-leader: { lasts: 500ms..1500ms } }
