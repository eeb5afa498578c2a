about: Keys whose names have left memory are listed and flushed, and half of them have one tag.
nodes: 3
lasts: 12s
clients: 2
think: 50ms
objects: [register, counter]
knobs: { shard_count: 2, flushes: true, buggify: [node/shelve-all, engine/same-tags] }
faults:
  - at: 3s..4s
    times: 2
    every: 4s
    fault: { kill-leader: { mode: process, down: 100ms..900ms } }
