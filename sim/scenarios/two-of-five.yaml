about: Two of five nodes are down at the same time, the leader among them.
nodes: 5
lasts: 12s
clients: 5
think: 5ms
objects: [register, register, counter, text]
promises: { silence_max: 2500ms }
faults:
  - at: 500ms
    fault: { move-shard: { voters: [node-1, node-2, node-3, node-4, node-5] } }
  - at: 3s
    fault: { kill: { node: node-5, mode: process, down: 4s } }
  - at: 4s..5s
    fault: { kill-leader: { mode: process, down: 2s } }
