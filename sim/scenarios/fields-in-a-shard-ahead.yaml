about: Fields are renewed just before they expire, while the time of their shard is ahead of the clocks.
nodes: 3
lasts: 8s
clients: 1
think: 500ms
objects: [register]
workloads: [orderings]
knobs: { shard_count: 1, disk_slowness: 8, link: { latency_us: 100, tail_ppm: 20000, tail_us: 5000 } }
faults:
  - { at: 1s, fault: { kill: { node: node-1, mode: process, down: 7s } } }
  - { at: 1s, fault: { clock-jump: { node: node-2, by_ms: -9000 } } }
  - { at: 1s, fault: { clock-jump: { node: node-3, by_ms: -9000 } } }
