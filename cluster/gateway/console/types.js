// The JSON bodies of the REST API that the console reads, and the interface of a page.

/**
 * @typedef {"read" | "write" | "delete" | "scan" | "publish" | "subscribe" | "monitor" | "admin"} Permission
 * @typedef {{permissions: Permission[], keyspace: string, prefix: string}} Grant
 * @typedef {{authentication: boolean, user: string, roles: string[], grants: Grant[]}} Identity
 * @typedef {{name: string, roles: string[], keyspace?: string}} User
 * @typedef {{name: string, built_in: boolean, grants: Grant[]}} Role
 */

/**
 * @typedef {object} ApiKey
 * @property {string} id
 * @property {string} user
 * @property {string | null} [description]
 * @property {number} created_at_ms
 * @property {number | null} [expires_at_ms]
 */

/**
 * @typedef {object} Condition
 * @property {string} node The node that reports it.
 * @property {string} kind
 * @property {string | null} [peer]
 * @property {string} message
 * @property {number} duration_ms
 */

/**
 * @typedef {object} Status
 * @property {string} node
 * @property {string} version
 * @property {boolean} healthy
 * @property {Condition[]} conditions
 * @property {number} nodes
 * @property {number} nodes_connected
 * @property {number} shards
 * @property {number} shards_with_leader
 */

/**
 * @typedef {object} Member
 * @property {string} name
 * @property {"up" | "down" | "pending"} state
 * @property {"alive" | "suspect" | "dead" | null} [liveness]
 * @property {string | null} [client_address]
 * @property {string | null} [zone]
 * @property {number | null} [weight]
 * @property {boolean | null} [placement_voter]
 * @property {number} replicas
 * @property {number} leaders
 */

/**
 * A node: one process. Its first member has its name, and each further one has `~` and a number after it.
 * @typedef {{name: string, members: Member[]}} Server
 */

/**
 * @typedef {object} NodeStats
 * @property {string} name
 * @property {number} age_ms
 * @property {number} uptime_ms
 * @property {number} requests_total
 * @property {number} errors_total
 * @property {number} hits_total
 * @property {number} misses_total
 * @property {number | null} [latency_p50_us]
 * @property {number | null} [latency_p99_us]
 * @property {number} keys
 * @property {number} memory_used_bytes
 * @property {number} memory_max_bytes
 * @property {number} disk_used_bytes
 * @property {number | null} [disk_free_bytes]
 */

/**
 * @typedef {object} Shard
 * @property {number} shard
 * @property {number} first_slot
 * @property {number} last_slot
 * @property {string | null} [leader]
 * @property {string[]} replicas
 * @property {string[]} current_replicas
 * @property {number} lag
 * @property {boolean} settled
 */

/** @typedef {{replicas_moved: number}} Placement */

/**
 * @typedef {object} Rebalancer
 * @property {string} state
 * @property {string} message
 * @property {number} shards_moving
 * @property {number} shards_pending
 * @property {number} shards_blocked
 * @property {number} delay_ms
 * @property {number} moves_max
 * @property {string[]} excluded_nodes
 * @property {number[]} pinned_shards
 */

/**
 * @typedef {object} Keyspace
 * @property {string} name
 * @property {number} number
 * @property {boolean} built_in
 * @property {boolean} redis_database
 * @property {string} replication
 * @property {number} replicas
 * @property {number} shards
 * @property {number} memory_max_bytes
 * @property {string} eviction
 * @property {"refuse" | "evict" | null} [when_full] Only in a Paxos or Raft keyspace.
 * @property {number} default_ttl_ms
 * @property {number} ttl_jitter_percent
 * @property {boolean} ordered
 * @property {boolean} memory_auto
 * @property {"slots" | "ring" | "range" | null} [partitioner]
 * @property {number | null} [split_size_bytes]
 * @property {"auto" | "home" | "spread" | null} [leaders]
 * @property {number | null} [target_shards]
 * @property {boolean} [shards_auto]
 * @property {string | null} [shards_explanation]
 * @property {string | null} [acks]
 * @property {string | null} [conflicts]
 * @property {string | null} [consistency]
 * @property {number} node_keys
 * @property {number} node_memory_bytes
 * @property {number} node_hits
 * @property {number} node_misses
 * @property {number} node_evicted_keys
 * @property {number | null} [eviction_age_ms]
 */

/**
 * @typedef {object} KeyRange
 * @property {number} shard
 * @property {string} [start]
 * @property {string} [start_base64]
 * @property {boolean} filling
 * @property {number | null} keys
 * @property {number | null} bytes
 */

/**
 * @typedef {object} HotKey
 * @property {string} keyspace
 * @property {string} [key]
 * @property {string} [key_base64]
 * @property {number} reads
 * @property {number} writes
 */

/**
 * @typedef {object} SlowRequest
 * @property {number} id
 * @property {number} ended_at_ms
 * @property {number} duration_us
 * @property {string} command
 * @property {string[]} arguments
 * @property {string} client
 */

/**
 * @typedef {object} ClusterEvent
 * @property {number} id
 * @property {number} time_ms
 * @property {string} level
 * @property {string} message
 * @property {Record<string, unknown>} fields
 */

/**
 * The parts of `#/page?query`.
 * @typedef {{page: string, query: URLSearchParams}} Route
 */

/**
 * A page's content. If it has `update`, a change of the route's query does not rebuild it.
 * @typedef {{element: HTMLElement, update?: (route: Route) => void}} View
 */

export {};
