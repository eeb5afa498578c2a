about: Batches of pipelined writes are sent again while their first copies wait, and are declined.
nodes: 3
lasts: 14s
clients: 8
think: 40ms
objects: [counter, counter]
knobs: { pipelines: true, shard_count: 1, client_timeout: 5s, request_timeout: 4s, buggify: [node/key-by-key] }
faults:
  - at: 700ms
    fault: { transfer-leader: { to: node-1 } }
  - at: 2s
    times: 5
    every: 2400ms
    on: consensus/writes-batched
    fault: { disk-stall: { node: node-2, stall: 1500ms, lasts: 1500ms } }
  - at: 2s
    times: 5
    every: 2400ms
    on: consensus/writes-batched
    fault: { disk-stall: { node: node-3, stall: 1500ms, lasts: 1500ms } }
