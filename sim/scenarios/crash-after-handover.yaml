about: A restarted node crashes again just after its shards were handed back to it.
nodes: 3
lasts: 10s
clients: 1
think: 100ms
objects: [register]
workloads: [primary-replica]
faults:
  - at: 1s
    times: 3
    every: 3s
    fault: { terminate: { node: node-1, down: 300ms } }
  - at: 1.7s..2.3s
    times: 3
    every: 3s
    fault: { kill: { node: node-1, mode: process, down: 800ms } }
