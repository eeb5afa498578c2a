about: Replicas that are cut off for a moment get everything anew while clients read from them.
nodes: 3
lasts: 12s
clients: 12
think: 10ms
objects: [journal, register, counter, register, journal, register]
knobs:
  replica_readers: 8
  replica_staleness: 2s
  history: 0
  padding: 20000
  buggify: [node/nothing-kept, node/key-by-key]
faults:
  - at: 1s..1300ms
    times: 10
    every: 1s
    fault: { partition: { cut: { inbound: any }, lasts: 300ms..800ms } }
