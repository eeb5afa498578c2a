about: The leader's replies reach one node only after that node has sent its requests again.
nodes: 3
lasts: 12s
clients: 24
think: 50ms
objects: [lock, lock, lock, lock, lock, lock, lock, lock]
knobs: { shard_count: 1, client_timeout: 5s, request_timeout: 4s }
faults:
  - at: 700ms
    fault: { transfer-leader: { to: node-1 } }
  - at: 2s
    fault: { slow-link: { from: node-1, to: node-2, latency: 1200ms, lasts: 9s } }
