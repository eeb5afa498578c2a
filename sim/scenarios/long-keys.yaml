about: "A log of four megabytes and keys of four kilobytes: the index has as much to say as there is."
nodes: 3
lasts: 20s
clients: 8
think: 1ms
objects: [register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register, register]
knobs: { segment_size: 262144, log_size_max: 4194304, key_padding: 4000, memory_bytes: 1048576 }
faults:
  - at: 5s..6s
    times: 2
    every: 6s
    fault: { kill: { node: any, mode: process, down: 500ms } }
