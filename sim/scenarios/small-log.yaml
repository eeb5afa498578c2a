about: "A log of five megabytes and values of six kilobytes: space is given back all the time."
nodes: 3
lasts: 12s
clients: 5
think: 5ms
objects: [register, register, register, register, register, register]
knobs: { segment_size: 262144, log_size_max: 5242880, padding: 6000, memory_bytes: 4096 }
faults:
  - at: 3s..4s
    times: 2
    every: 4s
    fault: { kill: { node: any, mode: process, down: 500ms } }
