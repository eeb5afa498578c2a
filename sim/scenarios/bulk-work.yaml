about: Collections are trimmed, written and copied in steps, while nodes crash between those.
nodes: 3
lasts: 20s
clients: 1
think: 200ms
objects: [register]
workloads: [queues, stalls]
knobs: { shard_count: 4, client_timeout: 5s, request_timeout: 1s, buggify: [node/key-by-key] }
faults:
  - at: 3s
    on: chunks/large-write-paused
    fault: { kill-leader: { mode: process, down: 300ms } }
  - at: 8s
    on: chunks/staged
    fault: { kill: { node: any, mode: process, down: 400ms } }
  - at: 13s
    on: chunks/garbage-swept
    fault: { kill-leader: { mode: process, down: 500ms } }
