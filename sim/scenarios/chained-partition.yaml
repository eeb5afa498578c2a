about: "One link of three is cut: two nodes do not hear each other, and both hear the third."
nodes: 3
lasts: 12s
clients: 5
think: 5ms
objects: [register, register, counter, text]
promises: { silence_max: 2s, leaderless_max: 2s }
faults:
  - at: 2s..3s
    fault: { partition: { cut: { pair: [node-1, node-2] }, lasts: 3s } }
  - at: 7s..8s
    fault: { partition: { cut: { pair: [node-2, node-3] }, lasts: 3s } }
