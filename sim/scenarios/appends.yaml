about: Frames are duplicated and new primaries are killed, and each append to the cache takes effect once.
nodes: 3
lasts: 8s
clients: 1
think: 200ms
objects: [register]
workloads: [appends, primary-replica, bursts, stalls]
faults:
  - at: 1s
    fault: { network: { faults: { latency_us: 500, duplicate_ppm: 200000 }, lasts: 6s } }
  - at: 3s
    on: primary-replica/reply-held
    fault: { kill-leader: { mode: process, down: 700ms } }
  - at: 3s
    on: primary-replica/replica-promoted
    delay: 1ms..300ms
    fault: { kill-leader: { mode: process, down: 600ms } }
