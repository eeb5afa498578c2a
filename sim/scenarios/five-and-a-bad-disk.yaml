about: Of five voters one has a disk that rots and lies, while leaders lose power and clocks jump.
nodes: 5
lasts: 16s
clients: 5
think: 10ms
objects: [journal, register, counter, register]
faults:
  - at: 500ms
    fault: { move-shard: { voters: [node-1, node-2, node-3, node-4, node-5] } }
  - at: 3s
    times: 3
    every: 3s
    fault: { kill: { node: node-2, mode: process, down: 200ms } }
  - at: 3100ms
    times: 3
    every: 3s
    fault: { rot: { node: node-2, rot: flip, sectors: 4 } }
  - at: 2500ms..4s
    times: 4
    every: 3s
    fault: { kill-leader: { mode: { power: shuffled }, down: 300ms..2s } }
  - at: 4s..6s
    times: 2
    every: 3s
    fault: { clock-jump: { node: any, by_ms: -10000 } }
  - at: 12s
    fault: { lost-flush: { node: node-2, lasts: 50ms..1s, tearing: shuffled, down: 500ms } }
