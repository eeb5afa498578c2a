# Omni-Paxos (Ng, Haridi, Carbone 2023), figure 1a: the leader is alive but cannot reach a quorum.
about: "The leader is cut off from all but one, and that one from nobody: it must come to lead."
nodes: 5
lasts: 12s
clients: 5
think: 5ms
objects: [register, register, counter, text]
promises: { silence_max: 2s, leaderless_max: 2s } # four election timeouts
faults:
  - at: 1s
    fault: { move-shard: { voters: [node-1, node-2, node-3, node-4, node-5] } }
  - at: 3s
    fault: { transfer-leader: { to: node-1 } }
  - at: 4s..5s
    fault: { partition: { cut: { bridge: node-2 }, lasts: 4s } }
