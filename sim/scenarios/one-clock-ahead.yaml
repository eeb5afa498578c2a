about: One node's clock is a day ahead, later a day behind; no key expires early.
nodes: 3
lasts: 12s
clients: 2
think: 40ms
objects: [register, counter]
knobs: { shard_count: 6, timed_keys: 32 }
faults:
  - at: 3s..4s
    fault: { clock-jump: { node: node-1, by_ms: 86400000 } }
  - at: 7s..8s
    fault: { clock-jump: { node: node-1, by_ms: -172800000 } }
