about: Transactions are prepared and finished in several entries, while nodes crash between those.
nodes: 3
lasts: 14s
clients: 1
think: 200ms
objects: [register]
workloads: [bank, stalls]
knobs: { shard_count: 4, client_timeout: 5s, request_timeout: 1s, buggify: [node/key-by-key, engine/short-replay] }
faults:
  - at: 2s
    on: transaction/intent-extended
    fault: { kill-leader: { mode: process, down: 300ms } }
  - at: 6s
    on: transaction/intent-continued
    fault: { kill-leader: { mode: process, down: 400ms } }
  - at: 10s
    on: transaction/intent-continued
    fault: { kill: { node: any, mode: process, down: 500ms } }
