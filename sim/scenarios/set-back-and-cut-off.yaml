about: The leader's wall clock is set back, and it is cut off; its lease ends all the same.
nodes: 3
lasts: 6s
clients: 24
think: 300ms
objects: [register, register, counter, text]
faults:
  - at: 1s
    fault: { transfer-leader: { to: node-1 } }
  - at: 2s..3s
    fault: { clock-jump: { node: node-1, by_ms: -60000 } }
  - at: 3s..4s
    fault: { partition: { cut: { halves: [node-1] }, lasts: 1500ms } }
