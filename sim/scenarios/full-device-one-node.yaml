about: The device of a new node fills up and the node crashes 60 times; reads and deletes still work.
nodes: 1
lasts: 2s
clients: 2
think: 200ms
objects: [register, counter]
knobs: { segment_size: 0, shard_count: 32 }
faults:
  - at: 500ms..1500ms
    fault: { disk-full: { node: node-1, lasts: 60min } }
