about: A node is killed three times; if it does not lead, nobody has to wait.
nodes: 3
lasts: 12s
clients: 5
think: 5ms
objects: [register, register, counter, text]
promises: { silence_max: 2s }
faults:
  - at: 2s..3s
    times: 3
    every: 3s
    fault: { kill: { node: any, mode: process, down: 1s } }
