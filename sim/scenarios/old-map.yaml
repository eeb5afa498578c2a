about: The nodes start with a map of version 1, and crash while they raise it.
nodes: 3
lasts: 6s
clients: 2
think: 50ms
objects: [register, counter, journal]
knobs: { shard_count: 2, link: { latency_us: 2000 } }
settings: { cluster_version: 1 }
faults:
  # The placement group is the only one that votes before the raise.
  - at: 0ms
    on: consensus/vote-granted
    delay: 6ms
    fault: { kill-all: { tearing: shuffled, down: 100ms..400ms } }
  - at: 900ms..1200ms
    fault: { kill: { node: any, mode: process, down: 100ms..2s } }
