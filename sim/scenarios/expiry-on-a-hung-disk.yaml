about: With the clock set back, the disk hangs and the node loses power; expired keys must not reappear.
nodes: 1
lasts: 25s
clients: 1
think: 40ms
objects: [register]
knobs: { shard_count: 1, timed_keys: 16 }
faults:
  - { at: 1s, fault: { clock-jump: { node: node-1, by_ms: -3600000 } } }
  - { at: 3s, times: 5, every: 4s, fault: { disk-stall: { node: node-1, stall: 2s, lasts: 800ms } } }
  - { at: 3800ms, times: 5, every: 4s, fault: { kill-all: { tearing: lose-all, down: 100ms } } }
