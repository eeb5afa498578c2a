about: Clients read from any replica, and are told what is so now, whoever leads or is cut off.
nodes: 3
lasts: 12s
clients: 6
think: 5ms
objects: [register, register, counter, text]
knobs: { replica_readers: 4 }
promises: { silence_max: 2s }
faults:
  - at: 1s..2s
    times: 2
    every: 5s
    fault: { kill-leader: { mode: process, down: 300ms..900ms } }
  - at: 3s..4s
    times: 2
    every: 5s
    fault: { partition: { cut: { inbound: any }, lasts: 500ms..1s } }
