about: Names leave memory; their keys are read, written, moved, backed up and sent to who was away.
nodes: 3
lasts: 12s
clients: 5
think: 10ms
objects: [counter, text, register, register, register, register, register, register]
objects_times: 2
knobs: { shard_count: 2, padding: 3000, segment_size: 262144, log_size_max: 6291456, history: 8, retained: 8, replica_readers: 2, buggify: [node/shelve-all] }
faults:
  - at: 2s..3s
    times: 2
    every: 5s
    fault: { kill: { node: any, mode: process, down: 500ms..2s } }
  - at: 1s..2s
    times: 4
    every: 2500ms
    fault: backup
  - at: 4s..5s
    times: 2
    every: 5s
    fault: { transfer-leader: { to: any } }
