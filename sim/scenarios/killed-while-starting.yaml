about: A node is killed, and once more while it reads its log.
nodes: 3
lasts: 10s
clients: 5
think: 5ms
objects: [register, register, counter, text]
promises: { silence_max: 2s }
faults:
  - at: 2s..3s
    times: 3
    every: 2500ms
    fault: { kill: { node: any, mode: process, down: 300ms, again: 1ms..30ms } }
