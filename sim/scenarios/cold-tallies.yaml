about: No value fits into memory; who reads a key twice is told of no older state all the same.
nodes: 3
lasts: 16s
clients: 2
think: 50ms
objects: [register, counter]
knobs: { shard_count: 8, counters: true, memory_bytes: 2048 }
faults:
  - at: 1s..2s
    times: 3
    every: 5s
    fault: { kill-leader: { mode: process, down: 100ms..900ms } }
  - at: 1500ms..2500ms
    times: 9
    every: 1500ms
    fault: { partition: { cut: { outbound: any }, lasts: 300ms..1200ms } }
  - at: 1500ms..2500ms
    times: 9
    every: 1500ms
    fault: { partition: { cut: { inbound: any }, lasts: 300ms..1200ms } }
