about: What is sent to one node after the other is held up. It asks again, and each request counts once.
nodes: 3
lasts: 20s
clients: 24
think: 10ms
objects: [lock, lock, lock, lock]
knobs: { shard_count: 1, client_timeout: 5s, request_timeout: 4s }
faults:
  - at: 1s..2s
    times: 3
    every: 6s
    fault: { partition: { cut: { inbound: node-1 }, lasts: 1050ms..1900ms } }
  - at: 3s..4s
    times: 3
    every: 6s
    fault: { partition: { cut: { inbound: node-2 }, lasts: 1050ms..1900ms } }
  - at: 5s..6s
    times: 3
    every: 6s
    fault: { partition: { cut: { inbound: node-3 }, lasts: 1050ms..1900ms } }
