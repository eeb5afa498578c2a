# Configuration of one Evenkeel node. This file lists every key with its default value.
# An omitted key keeps its default. An unknown key is an error.
# A key can be set in three places, in increasing order of precedence:
#   in this file                         log:
#                                          level: debug
#   in the environment                   EVENKEEL_LOG_LEVEL=debug
#   on the command line                  evenkeel serve --set log.level=debug
# A size can have a unit (512 MiB, 1.5Gi, 512mb), and so can a duration (500ms, 5s, 24h).
# An amount of memory can also be a share, such as 40%, of the machine's memory or the cgroup's limit.

node:
  # Name of this node, at most 64 bytes. Must appear in cluster.nodes unless that list is empty or
  # `host` is set.
  name: node-1
  # Data directory. It must not contain any other files.
  dir: evenkeel-data/node-1/data
  # Host name or IP address under which others reach this node. If cluster.nodes does not list
  # this node, it adds itself with this host and the ports of `listen`.
  host: null
  # Availability zone or rack. The replicas of a shard go to different zones where possible.
  zone: null
  # Name of the physical host. The replicas of a shard go to different hosts where possible. null
  # means `host`, or else the IP address of this node, so set it for containers and virtual machines.
  machine: null
  # This node's share of the replicas is in proportion to its weight, 1 to 1000.
  weight: 1
  # Members of the cluster that this process runs, 1 to 16, each on a core of its own. They share
  # `listen.redis` and the limits on memory and disk: see docs/operations/members.md.
  members: 1
  # Memory limit of the whole process, at least 128 MiB. The keyspaces share what remains after the
  # buffers. With null, only the budgets of the keyspaces limit it: see docs/scaling.md#memory.
  memory_max: null
  # After a stop signal, report that the node is not ready and keep serving for this long, up to 10
  # minutes. Set it to the time that your load balancer needs to notice.
  shutdown_delay_ms: 0
  # Save the in-memory keyspaces in the data directory at a clean stop, and load them at the next
  # start: see docs/operations/warm-restarts.md.
  warm_restart: true
  # Saving ends this long after `shutdown_delay_ms` has passed, up to 1 hour. The service manager
  # must wait for that delay, this time but at least 45 seconds, and 10 seconds more.
  shutdown_timeout_ms: 45000

listen:
  # Address to listen on for the `evenkeel` command, Redis Cluster clients, and other Redis clients
  # that select keyspaces by their numbers.
  resp: 127.0.0.1:7001
  # Address to listen on for Redis applications, which see one standalone Redis with databases 0 to
  # 15. It has the TLS and firewall settings of `resp`, and needs proxy mode. null turns it off. auto
  # means the address of `resp` with its port plus 3000, unless that is in use or cannot work.
  redis: auto
  # Address to listen on for Sentinel clients, which it sends to `redis` of a node that is ready. It
  # has the TLS and firewall settings of `resp`. null turns it off.
  sentinel: null
  # The host and port by which Sentinel names `redis` of this node, if clients reach it through NAT
  # or a mapped port. null means the port that it listens on, and the host of its client address.
  announce_redis: null
  # The same for `sentinel`. null takes the host of `announce_redis`, if that is set.
  announce_sentinel: null
  # The service names that SENTINEL MASTERS lists. Some Sentinel clients, such as redis-py, need
  # theirs in this list.
  sentinel_names: [mymaster]
  # Name of the keyspace in which a connection to `resp` starts, and of database 0 of `redis`. A
  # user's keyspace overrides it. Use the same value on every node.
  resp_keyspace: default
  # The keyspace notifications for this node's subscribers, in the letters of Redis, such as Ex.
  notify_keyspace_events: ""
  # Address to listen on for REST, gRPC, the metrics and the console. null turns them off.
  http: null
  # Host names under which clients reach `http`, besides IP addresses and localhost, for example
  # [db.example.org, "*.db.svc"]. Other names are refused, so that a web page cannot point its own
  # name at this node. With authentication, an empty list accepts every name.
  http_hosts: []
  # Address to listen on for Thrift clients. null turns it off.
  thrift: null
  # Start without `redis`, `sentinel`, `http` or `thrift`, with a warning, if its port is in use.
  # `evenkeel up` sets this.
  skip_busy: false
  # Threads that read and write the sockets of clients and run their TLS, up to 32. With 0, the
  # node's thread does. Each needs a core of its own: see docs/scaling.md.
  io_threads: 0
  # Address to listen on for other nodes.
  peer: 127.0.0.1:17001
  # With `node.members`, each further member has the ports of `resp` and `peer` of the one before it,
  # plus this number.
  member_port_step: 1
  # Serve other machines without authentication, and allow a `peer` address other than loopback.
  # Protect the ports first: see docs/operations/hardening.md.
  exposed: false

cluster:
  # Cluster ID, 1 to 18446744073709551615. Choose a unique value, use it on every node, and never
  # change it.
  id: 1
  # Number of shards, 1 to 4096. Cannot be changed after the cluster first starts. In a directory
  # that `evenkeel-db` has created, the default stands for one shard.
  shards: 64
  # How to handle a key whose shard is led by another node: proxy (forward the request to the
  # leader) or redirect (reply with MOVED, for Redis Cluster clients).
  mode: proxy
  # Which pipelined commands of a connection take effect in the order sent: connection (all of them) or
  # key (those on the same key). With key, pipelines over many shards are faster, but after
  # `SET job:1 data; LPUSH jobs 1` a worker may pop the job before its data exists.
  pipeline_order: connection
  # Initial members of the cluster, identical on each of them. Empty means a single-node cluster.
  # A node that joins later uses `join`, or lists itself and one or more existing members. Use IP
  # addresses or host names that others can connect to, not 0.0.0.0:
  #   - { name: node-1, peer: "10.0.0.1:17001", client: "10.0.0.1:7001" }
  #   - { name: node-2, peer: "db-2.example.org:17001", client: "db-2.example.org:7001" }
  nodes: []
  # Peer addresses of one or more members, such as ["10.0.0.1:17001"]. With an empty data directory,
  # this node joins their cluster and never creates one. Once it has data, the list is not used.
  join: []
  # Peer addresses of the nodes that are not in `nodes`. If all of `nodes` have lost their data, they
  # then join these nodes or wait for them, instead of creating a second cluster.
  added_nodes: []
  # Admit every new node that asks, without `evenkeel cluster join`. Use it with `tls.peer: require`,
  # so that only nodes with a certificate can ask.
  auto_join: false
  # A request fails after this time without a quorum. With a quorum, it waits up to 30 s more while
  # its client stays connected; see docs/reference/errors.md#timeouts, and docs/applications.md for
  # the clients' timeout.
  request_timeout_ms: 1800
  # A silent leader is replaced after one to two times this time, 250 to 5000. The detection of failed
  # primaries and members is lengthened by the same factor. Use 1000 for nodes in several regions,
  # with a `request_timeout_ms` of four times that; see docs/operations/multi-master.md.
  failure_timeout_ms: 250
  # Maximum staleness of reads that a follower serves to clients that sent READONLY. With 0, these
  # reads are linearizable and each one waits for a round trip to the leader.
  replica_staleness_ms_max: 0
  # A leader of a Paxos or Raft shard answers reads without asking its followers. Set it to false if
  # a hypervisor may stop the node's clock; see docs/operations/clocks.md.
  lease_reads: true

keyspaces:
  # A setting that `evenkeel keyspace alter` has changed takes precedence over this section.
  # SELECT 0: replicated and strongly consistent. A write is acknowledged once it is on the disks
  # of a majority of its replicas.
  default:
    # Memory budget for keys and values. Values that do not fit are read from disk. auto means a
    # part of node.memory_max that follows demand, or 256 MiB without that limit.
    memory_max: auto
    # What happens when the disk or the memory of a replica runs out: refuse (reject writes, and lose
    # no key) or evict (delete the oldest keys that are not in use, which makes it a cache on disk).
    # Use the same value on every node.
    when_full: refuse
    # Policy for evicting values from memory: fifo, lru, lfu, s3-fifo, auto (use the policy with the
    # best hit ratio) or none (when memory is full, new values are kept only on disk). With when_full
    # evict, the volatile- policies of keyspaces.cache.eviction apply too, and none deletes no key.
    eviction: s3-fifo
    # TTL of keys that are written without one: seconds, a duration such as 12h, or none.
    default_ttl: none
    # Shorten each TTL by up to this percentage (0 to 50), by a different amount for each key, so
    # that keys written together do not expire together. 0 disables jitter.
    ttl_jitter_percent: 0
    # Maintain an ordered index of the keys, which KEYRANGE and `evenkeel scan --from` require. Use
    # the same value on every node. Costs about 10 bytes of memory per key, and CPU time whenever a
    # key is created or deleted.
    ordered: false
  # SELECT 1: local to each node and not replicated. Held in memory, with an optional disk tier.
  cache:
    # Memory budget for keys and values; see keyspaces.default.memory_max.
    memory_max: auto
    # Eviction policy: fifo, lru, lfu, s3-fifo, auto (use the policy with the best hit ratio) or
    # none (reject writes when memory is full). The prefix volatile-, as in volatile-lru, spares the
    # keys without a TTL, and volatile-ttl evicts the keys that expire first.
    eviction: s3-fifo
    # See keyspaces.default.default_ttl.
    default_ttl: none
    # See keyspaces.default.ttl_jitter_percent.
    ttl_jitter_percent: 0
    # See keyspaces.default.ordered.
    ordered: false
    # Size of the disk tier, 64 MiB to 1024 GiB. 0 disables it. Keys that are evicted from memory are
    # stored in `node.dir`/cache and loaded back on access. They survive a restart.
    disk_max: 0
    # Maximum bytes written to the disk tier per second, to limit SSD wear. 0 means no limit.
    disk_write_rate_max: 16 MiB
  # Any other name declares a keyspace. At startup the node creates it if the cluster lacks it, and
  # logs a warning if it exists with other settings. The keys are the options of `evenkeel keyspace
  # create`. Only `replication` is required, and no environment variable sets them.
  # The distributed cache `shared` takes its settings from here at a cluster's first start:
  # shared:
  #   memory_max: 2 GiB
  # sessions:
  #   replication: primary-replica
  #   number: 3
  #   replicas: 2
  #   shards: auto
  #   partitioner: slots
  #   leaders: auto
  #   memory_max: 256 MiB
  #   eviction: s3-fifo
  #   default_ttl: 12h
  #   ttl_jitter_percent: 10
  #   acks: sync
  # carts:
  #   replication: multi-master
  #   conflicts: siblings
  #   consistency: quorum
  # orders:
  #   replication: raft
  #   partitioner: range
  #   split_at: ["eu:", "us:"]
  #   split_size: 256 MiB

limits:
  # Maximum number of client connections. The open file limit (`ulimit -Hn`) can reduce it.
  connection_count_max: 10000
  # Maximum number of arguments in a command, including its name. Can only be lowered.
  argument_count_max: 1048576
  # Maximum size of one argument. Can only be lowered. Some keyspaces limit values further.
  # Keys are limited to 4 KiB. Unless it is lowered, SET and RESTORE take a larger value.
  bulk_max: 8 MiB
  # Maximum size of one command. Can only be lowered.
  query_max: 12 MiB
  # Disconnect a client whose unread replies exceed this size. Must be at least 32 MiB.
  output_max: 256 MiB
  # Maximum memory for the buffers of all clients together: input, transactions and replies. At the
  # limit, large commands wait and stalled clients are disconnected. Must be at least 64 MiB.
  # auto means a tenth of node.memory_max, up to 256 MiB.
  client_memory_max: auto
  # Disconnect a client that sends nothing for this long. 0 disables the timeout.
  idle_ms_max: 0

storage:
  # Start even if acknowledged data on this disk is corrupt, and serve the remaining data. Enable it
  # for one start only, and only if no other copy exists: see docs/operations/scrubbing.md.
  serve_with_holes: false
  # Maximum disk space for the log, at least 64 MiB. 0 means no limit. Near the limit, the node
  # rejects writes but still serves reads, until deletes and compaction free space. A keyspace with
  # when_full evict makes room before that.
  disk_bytes_max: 0
  # Period of the background scrub, which reads all data on disk at an even rate and repairs corrupt
  # values from other replicas. With 0, a scrub runs only on `evenkeel scrub`.
  scrub_interval_hours: 24
  # Compression of values on disk: lz4 or none. A value is compressed if it has at least 256 bytes
  # and compression saves at least one eighth of its size.
  compression: lz4
  # Disk I/O backend: io_uring, threads (blocking I/O on a thread pool) or auto (io_uring if it is
  # available, otherwise threads).
  io: auto
  # Root key file for encryption at rest, created by `evenkeel key new FILE`. null disables
  # encryption. Encryption cannot be enabled or disabled after the node first starts.
  encryption_key_file: null
