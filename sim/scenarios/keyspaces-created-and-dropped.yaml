about: Paxos keyspaces are created and dropped while nodes lose power and are cut off.
nodes: 3
lasts: 14s
clients: 1
think: 100ms
objects: [register]
workloads: [paxos-keyspaces]
faults:
  - at: 2s..3s
    times: 3
    every: 4s
    fault: { kill: { node: any, mode: { power: shuffled }, down: 50ms..1.5s } }
  - at: 4s..5s
    fault: { isolate-leader: { lasts: 1s..2s } }
  - at: 12s..12.5s
    fault: { kill-all: { tearing: shuffled, down: 500ms..1s } }
