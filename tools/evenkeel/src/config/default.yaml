# One Evenkeel node: every key, with its default.
# A key left out keeps its default; an unknown key is refused.
# Every key can be given three ways; the later one wins:
#   in this file                         log:
#                                          level: debug
#   in the environment                   EVENKEEL_LOG_LEVEL=debug
#   on the command line                  evenkeel serve --set log.level=debug

node:
  # This node's name, at most 64 bytes; one of cluster.nodes, unless that is empty.
  name: node-1
  # Where its data lives. Nothing else may live there.
  dir: evenkeel-data/node-1/data

listen:
  # Where clients connect (the Redis protocol).
  resp: 127.0.0.1:7001
  # Where the other nodes connect.
  peer: 127.0.0.1:17001
  # There is no authentication yet: an address that other machines can reach is refused unless this is true.
  exposed: false

cluster:
  # Tells clusters apart, 1 to 18446744073709551615: choose your own, the same on every node, and never change it.
  id: 1
  # How many shards the key space is cut into, 1 to 4096; fixed when the cluster first starts.
  shards: 64
  # What a node does with a key that another node leads: proxy (asks it) or redirect (MOVED, for cluster clients).
  mode: proxy
  # Every node that the cluster begins with, the same on each; empty means that this node is alone. A node that
  # joins later has itself in it, and others that it can ask. Addresses, or host names, are those that others dial,
  # not 0.0.0.0:
  #   - { name: node-1, peer: "10.0.0.1:17001", client: "10.0.0.1:7001" }
  #   - { name: node-2, peer: "db-2.example.org:17001", client: "db-2.example.org:7001" }
  nodes: []
  # How long a request may take before its client hears that the outcome is unknown.
  request_timeout_ms: 5000
  # What a node answers as a replica, to clients that sent READONLY, may be so old; 0 for as fresh as the leader's
  # answer, for which it asks the leader each time.
  replica_staleness_ms_max: 0

keyspaces:
  # SELECT 0: replicated, strongly consistent, on every replica's disk before it is acknowledged.
  default:
    # Memory for keys and values; values that do not fit stay readable from disk.
    memory_max: 256 MiB
    # Whose values leave memory first: fifo, lru, lfu, s3-fifo, auto (whatever hits most), or none (new ones stay on disk).
    eviction: s3-fifo
    # Times to live end up to so many percent earlier than asked for, each key another little, so that what was
    # written together does not end together; 0 for exactly as asked.
    ttl_jitter_percent: 0
    # Keep the keys in byte order too, for KEYRANGE and `evenkeel scan --from`: true on every node, or false. It
    # takes some ten bytes of memory a key, and time whenever a key comes or goes.
    ordered: false
  # SELECT 1: in the memory of the node that was asked, not replicated; what does not fit may overflow to its disk.
  cache:
    # Memory for keys and values.
    memory_max: 256 MiB
    # Who has to go when it is full: fifo, lru, lfu, s3-fifo, auto (whatever hits most), or none (writes are refused).
    eviction: s3-fifo
    # As above.
    ttl_jitter_percent: 0
    # As above.
    ordered: false
    # The most that keys which have to go may take of this node's disk, 64 MiB to 1024 GiB; 0 for none. Those that
    # somebody reads are kept, in `node.dir`/cache, and come back when they are asked for, after a restart too.
    disk_max: 0
    # The most that is written there in a second, so that the disk lasts; 0 for no limit.
    disk_write_rate_max: 16 MiB

limits:
  # Client connections at a time; fewer if the process may not open as many files (`ulimit -Hn`).
  connection_count_max: 10000
  # Arguments of one command, its name included; not more than this.
  argument_count_max: 1048576
  # One argument; not more than this. (A value may have 1 MiB, a key 4 KiB.)
  bulk_max: 8 MiB
  # One whole command; not more than this.
  query_max: 12 MiB
  # Replies that a client has not read, before it is cut off; at least 32 MiB.
  output_max: 256 MiB
  # A client that sends nothing for so long is disconnected; 0 for never.
  idle_ms_max: 0

storage:
  # Start although acknowledged data on this disk is damaged, and serve what is left. For one start, and
  # only if there is no other copy: see "Losing a node" in docs/operations.md.
  serve_with_holes: false
  # The most that the log may take of the disk; 0 for as much as there is. A node that comes near to it
  # refuses writes and goes on reading, until deletes and compaction have made room.
  disk_bytes_max: 0
  # Everything on the disk is read once in so many hours, evenly spread, and what is damaged is had from
  # other nodes; 0 for only when `evenkeel scrub` asks for it.
  scrub_interval_hours: 24
  # How values of 256 bytes and more are stored if that saves an eighth or more: lz4, or none (as they are).
  compression: lz4
  # How the disk is asked: io_uring, threads (which block), or auto: io_uring where the system allows it.
  io: auto
  # The file with the root key that encrypts this node's data, made by `evenkeel key new FILE`; null for no
  # encryption. It is decided when the node first starts: data is encrypted from its first byte on, or not at all.
  encryption_key_file: null

log:
  # off, error, warn, info, debug or trace; or by module: "info,evenkeel_node=debug".
  level: info
  # text or json, one event a line, to the standard error output.
  format: text
