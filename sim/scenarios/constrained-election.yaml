# Omni-Paxos (Ng, Haridi, Carbone 2023), figure 1b: only one node can reach a quorum, and its log may be outdated.
about: "The leader is gone, and the others hear only one of them: that one must come to lead."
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
  - at: 3.5s # Makes the log of node-2 outdated.
    fault: { partition: { cut: { halves: [node-2] }, lasts: 1s } }
  - at: 4.5s
    fault: { partition: { cut: { bridge: node-2 }, lasts: 4s } }
  - at: 4.5s
    fault: { partition: { cut: { halves: [node-1] }, lasts: 4s } }
