about: Three of seven voters are down at the same time, the leader among them; the others are a quorum.
nodes: 7
lasts: 12s
clients: 5
think: 5ms
objects: [register, register, counter, text]
promises: { silence_max: 2s } # four election timeouts
faults:
  - at: 1s
    fault: { move-shard: { voters: [node-1, node-2, node-3, node-4, node-5, node-6, node-7] } }
  - at: 5s
    fault: { kill: { node: node-6, mode: process, down: 5s } }
  - at: 5.5s
    fault: { kill: { node: node-7, mode: process, down: 4s } }
  - at: 6s..7s
    fault: { kill-leader: { mode: process, down: 2s } }
