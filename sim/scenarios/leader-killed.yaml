about: The leader is killed three times; clients wait for an election, no longer.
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
    fault: { kill-leader: { mode: process, down: 300ms..900ms } }
