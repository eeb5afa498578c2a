about: A replica misses some entries, and gets everything anew while clients read from it.
nodes: 3
lasts: 8s
clients: 32
think: 400ms
objects: [journal, journal, journal]
knobs:
  replica_readers: 32
  replica_staleness: 1s
  history: 0
  retained: 1
  buggify: [node/nothing-kept, node/key-by-key]
faults:
  - at: 2s
    times: 3
    every: 2s
    fault: { partition: { cut: { inbound: node-3 }, lasts: 200ms } }
  # The reset drops the messages that the partition delayed.
  - at: 2190ms
    times: 3
    every: 2s
    fault: { reset: { left: node-1, right: node-3 } }
  - at: 2190ms
    times: 3
    every: 2s
    fault: { reset: { left: node-2, right: node-3 } }
