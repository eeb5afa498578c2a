about: Large sorted sets in the cache are changed, evicted and copied, through crashes and handovers.
nodes: 3
lasts: 16s
clients: 1
think: 200ms
objects: [register]
workloads: [cached-collections]
knobs: { shard_count: 4, buggify: [node/key-by-key] }
faults:
  - at: 1s
    fault: { network: { faults: { latency_us: 2000 }, lasts: 14s } }
  - at: 3s
    on: primary-replica/write-sent-in-parts
    fault: { kill: { node: any, mode: process, down: 300ms } }
  - at: 7s
    on: primary-replica/table-changed-during-copy
    fault: { kill: { node: any, mode: process, down: 1s } }
  - at: 11s..12s
    fault: { terminate: { node: any, down: 100ms..500ms } }
