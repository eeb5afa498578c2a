about: A node loses its disk; the log remembers no entry's place, and much is written while it learns.
nodes: 3
lasts: 6s
clients: 8
think: 1ms
objects: [register, register, register, counter, counter, text]
knobs: { history: 0, shard_count: 1, heartbeat_us: 100000, renewals: true, buggify: [node/short-tail] }
promises: { silence_max: 2s, lag_max: 2s }
faults:
  - at: 2s
    fault: { wipe: { node: node-2, down: 100ms } }
