about: "A node is away for a second, and catches up while clients write on, though its disk is slow."
nodes: 3
lasts: 7s
clients: 6
think: 8ms
objects: [register, register, register, register, register, register, register, register]
knobs: { padding: 50000 }
promises: { silence_max: 2s, lag_max: 2s }
faults:
  - at: 2s
    fault: { kill: { node: node-2, mode: process, down: 1s } }
  - at: 2s
    fault: { disk-slow: { node: node-2, times: 10, lasts: 4s } }
