about: Three zones are 80 ms apart, and one is cut off for far longer than the rebalancer's delay.
nodes: 6
lasts: 4s
clients: 2
think: 20ms
objects: [register, counter]
workloads: [zones]
knobs: { shard_count: 4, request_timeout: 4s, client_timeout: 8s }
settings: { failure_timeout_ms: 1000, zone_latency_ms: 80, zone_outage_s: 20 }
