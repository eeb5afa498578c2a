about: The leader is cut off and later killed, in a run that is short enough for an unoptimized build.
nodes: 3
lasts: 5s
clients: 3
think: 50ms
objects: [register, register, counter]
faults:
  - at: 1s..1200ms
    fault: { isolate-leader: { lasts: 1200ms } }
  - at: 3s..3200ms
    fault: { kill-leader: { mode: process, down: 800ms } }
