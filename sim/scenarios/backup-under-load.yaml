about: A backup is taken while the leader is killed.
nodes: 3
lasts: 12s
clients: 5
think: 5ms
objects: [register, register, counter, text]
promises: { silence_max: 2500ms }
faults:
  - at: 2s
    times: 3
    every: 3s
    fault: backup
  - at: 5s..6s
    fault: { kill-leader: { mode: process, down: 500ms } }
