about: The devices of three encrypted nodes fill up, then 60 crashes; reads and deletes still work.
nodes: 3
lasts: 3s
clients: 2
think: 200ms
objects: [register, counter]
knobs: { segment_size: 0, shard_count: 2, encrypt: true }
faults:
  - at: 1500ms..2500ms
    fault: { disk-full: { node: node-1, lasts: 60min } }
  - at: 1500ms..2500ms
    fault: { disk-full: { node: node-2, lasts: 60min } }
  - at: 1500ms..2500ms
    fault: { disk-full: { node: node-3, lasts: 60min } }
