about: Clients fill a cache under leases, while its primaries are replaced and get their shards back.
nodes: 3
lasts: 16s
clients: 1
think: 200ms
objects: [register]
workloads: [leases]
knobs: { client_timeout: 300ms }
faults:
  - at: 3s
    times: 3
    every: 3500ms
    on: leases/granted
    fault: { isolate-leader: { lasts: 1800ms } }
  - at: 14s
    on: leases/granted
    fault: { kill-leader: { mode: process, down: 700ms } }
