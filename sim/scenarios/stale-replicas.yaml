about: What replicas say may be half a second old, and is never older, though they are cut off.
nodes: 3
lasts: 12s
clients: 6
think: 5ms
objects: [register, register, counter, text]
knobs: { replica_readers: 4, replica_staleness: 500ms }
promises: { silence_max: 3500ms }
faults:
  - at: 1s..2s
    times: 3
    every: 3s
    fault: { partition: { cut: { inbound: any }, lasts: 1s..2s } }
  - at: 2s..3s
    times: 3
    every: 3s
    fault: { pause: { node: any, lasts: 100ms..900ms } }
