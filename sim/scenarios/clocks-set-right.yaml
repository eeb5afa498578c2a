about: Clocks jump while leaders are cut off, and one is an hour ahead for a while; keys end in time.
nodes: 3
lasts: 20s
clients: 2
think: 40ms
objects: [register, counter]
knobs: { shard_count: 2, timed_keys: 8 }
faults:
  - at: 2s
    times: 4
    every: 2s
    fault: { isolate-leader: { lasts: 800ms } }
  - at: 2010ms
    times: 4
    every: 2s
    fault: { clock-jump: { node: node-1, by_ms: 30000 } }
  - at: 10s..11s
    fault: { clock-jump: { node: node-3, by_ms: 3600000 } }
  - at: 12s..13s
    fault: { clock-jump: { node: node-3, by_ms: -3600000 } }
