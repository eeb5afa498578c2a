about: One packet in fifty is lost, some are late, some come twice, some are broken.
nodes: 3
lasts: 12s
clients: 5
think: 5ms
objects: [register, register, counter, text]
faults:
  - at: 1s..2s
    fault: { network: { faults: { latency_us: 2000, tail_ppm: 20000, tail_us: 20000, loss_ppm: 20000, duplicate_ppm: 10000, corrupt_ppm: 1000 }, lasts: 8s } }
