about: The fields of hashes expire on disk and in the cache, while leaders are killed and cut off.
nodes: 3
lasts: 10s
clients: 1
think: 200ms
objects: [register]
workloads: [field-ttls, primary-replica]
faults:
  - at: 3s
    times: 2
    every: 2s
    on: chunks/fields-purged
    fault: { kill-leader: { mode: process, down: 700ms } }
  - at: 7s
    on: chunks/fields-purged
    fault: { isolate-leader: { lasts: 1s } }
