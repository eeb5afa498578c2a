/*
 * The key-value service of Evenkeel. See docs/api/thrift.md.
 *
 * Connect to `listen.thrift` of any node with the framed transport, and the binary or the compact
 * protocol. A node answers the calls on one connection in order.
 *
 * A field of a single-key request has the same number in every struct. Numbers are never reused.
 */

namespace * evenkeel

/** The reason why a request failed. Later releases may add codes. */
enum ErrorCode {
  /** The request is not valid, or the keyspace does not support it. */
  INVALID_ARGUMENT = 1,
  /** An object does not exist. An absent key is not an error. */
  NOT_FOUND = 2,
  KEYSPACE_NOT_FOUND = 3,
  ALREADY_EXISTS = 4,
  /** The key does not have the expected version or state. */
  CONDITION_FAILED = 5,
  /** The cluster's state does not allow the request. */
  FAILED_PRECONDITION = 6,
  /** The credential is missing, wrong, revoked or expired. */
  UNAUTHENTICATED = 7,
  PERMISSION_DENIED = 8,
  /** A key, a value, a batch or the response is past its size limit. */
  TOO_LARGE = 9,
  RATE_LIMITED = 10,
  /** The disk or a memory budget is full. */
  OUT_OF_CAPACITY = 11,
  /** The request cannot be served now. Sending it again is safe. */
  UNAVAILABLE = 12,
  /** A write got no answer from the other nodes in time, and may still take effect. */
  OUTCOME_UNKNOWN = 13,
  DEADLINE_EXCEEDED = 14,
  INTERNAL = 15,
}

/** What a failed request did to the data. */
enum Outcome {
  /** Nothing was changed. */
  NOT_APPLIED = 1,
  /** The write may have taken effect, or may do so later. */
  UNKNOWN = 2,
  /** The write has taken effect. */
  APPLIED = 3,
}

/** A failed request. The connection stays usable. */
exception RequestError {
  1: required ErrorCode code,
  2: required Outcome outcome,
  /** The cause, for people. Programs use `code`. */
  3: required string message,
}

/**
 * The number of replicas that must answer in a multi-master keyspace. Without it, the keyspace's
 * setting applies. Other keyspaces ignore it.
 */
enum Consistency {
  ONE = 1,
  QUORUM = 2,
  ALL = 3,
}

/** What a write requires of the key. Multi-master keyspaces accept only `context`. */
union Condition {
  /** The key has this version. */
  1: i64 version,
  /** The key exists (true) or does not exist (false). */
  2: bool exists,
  /**
   * The causal context of an earlier get, only in a multi-master keyspace. The write always
   * succeeds, and replaces only the siblings that the get returned.
   */
  3: string context,
}

/** A key's value with its metadata. */
struct Item {
  1: required binary value,
  /**
   * Changes with every write of the key. Compare versions only for equality. A multi-master
   * keyspace has none.
   */
  2: optional i64 version,
  /** When the key expires, in Unix milliseconds. */
  3: optional i64 expires_at_ms,
}

/** One of the concurrent versions of a key in a multi-master keyspace. */
struct Sibling {
  /** Unset if this version is a delete or has expired. */
  1: optional binary value,
  /** When the version was written, in Unix milliseconds. */
  2: required i64 timestamp_ms,
  3: optional i64 expires_at_ms,
}

struct GetRequest {
  /** Any bytes, up to 4 KiB. */
  1: required binary key,
  /** The keyspace's name or number. Unset or empty means `default`, in every request. */
  5: optional string keyspace,
  6: optional Consistency consistency,
}

struct GetResponse {
  /** Unset if the key does not exist. */
  1: optional Item item,
  /** The causal context, only in a multi-master keyspace. An absent key has one too. */
  2: optional string context,
  /** All concurrent versions, latest first. Empty outside a multi-master keyspace. */
  3: required list<Sibling> siblings,
}

struct PutRequest {
  1: required binary key,
  2: required binary value,
  /** The time to live, from 1 ms. Unset selects the keyspace's default. */
  3: optional i64 ttl_ms,
  4: optional Condition condition,
  5: optional string keyspace,
  6: optional Consistency consistency,
}

struct PutResponse {
  /** The key's new version. A multi-master keyspace has none. */
  1: optional i64 version,
}

struct RemoveRequest {
  1: required binary key,
  4: optional Condition condition,
  5: optional string keyspace,
  6: optional Consistency consistency,
}

struct RemoveResponse {
  /** Whether the key existed. Always true for a request with a causal context. */
  1: required bool existed,
}

struct CompareAndSetRequest {
  1: required binary key,
  2: required binary value,
  3: optional i64 ttl_ms,
  5: optional string keyspace,
  /** The version that the key must have. Unset means that the key must not exist. */
  7: optional i64 expected_version,
}

/** A `GetRequest` in a batch. */
struct GetOperation {
  1: required binary key,
}

/** A `PutRequest` in a batch. */
struct PutOperation {
  1: required binary key,
  2: required binary value,
  3: optional i64 ttl_ms,
  4: optional Condition condition,
}

/** A `RemoveRequest` in a batch. */
struct RemoveOperation {
  1: required binary key,
  4: optional Condition condition,
}

union Operation {
  1: GetOperation get,
  2: PutOperation put,
  3: RemoveOperation remove,
}

/** The response of the operation's kind, or its error. */
union OperationResult {
  1: GetResponse get,
  2: PutResponse put,
  3: RemoveResponse remove,
  4: RequestError error,
}

struct BatchRequest {
  /** At most 1,000. */
  1: required list<Operation> operations,
  5: optional string keyspace,
  6: optional Consistency consistency,
}

struct BatchResponse {
  /** One result for each operation, in the same order. */
  1: required list<OperationResult> results,
}

/** A condition of a transaction. */
struct Check {
  1: required binary key,
  4: required Condition condition,
}

/** At most 1,000 operations and checks together. */
struct TxnRequest {
  1: required list<Operation> operations,
  /** Conditions in addition to those of the operations. */
  2: optional list<Check> checks,
  5: optional string keyspace,
}

struct ScanRequest {
  /** Only keys that start with these bytes are listed. */
  1: optional binary prefix,
  /** The most keys in the page, up to 1,000. Unset or 0 means 100. */
  2: optional i32 limit,
  /** The `next_page_token` of the previous page. */
  3: optional string page_token,
  /** Whether the entries have items. A collection or a stream has none. */
  4: optional bool with_values,
  5: optional string keyspace,
  6: optional Consistency consistency,
}

struct Entry {
  1: required binary key,
  2: optional Item item,
}

struct ScanResponse {
  /** A page may be short or empty although more pages follow. */
  1: required list<Entry> entries,
  /** Unset on the last page. */
  2: optional string next_page_token,
}

service Kv {
  /**
   * Logs the connection in with an API key or a token. If the node requires authentication, this
   * must be the first call. Otherwise it succeeds with any credential.
   */
  void authenticate(1: string credential) throws (1: RequestError error),

  /** Reads a key. Fails with `FAILED_PRECONDITION` if its value is not a string. */
  GetResponse get(1: GetRequest request) throws (1: RequestError error),

  /** Writes a key. */
  PutResponse put(1: PutRequest request) throws (1: RequestError error),

  /** Deletes a key. (`delete` is a reserved word in Thrift.) */
  RemoveResponse remove(1: RemoveRequest request) throws (1: RequestError error),

  /** Writes a key if it has the expected version, and fails with `CONDITION_FAILED` otherwise. */
  PutResponse compare_and_set(1: CompareAndSetRequest request) throws (1: RequestError error),

  /** Runs operations, in order for each key. Each succeeds or fails on its own. */
  BatchResponse batch(1: BatchRequest request) throws (1: RequestError error),

  /**
   * Runs operations in order and atomically, in a Paxos, Raft or primary-replica keyspace.
   * All conditions are tested
   * first. If one does not hold, the call fails with `CONDITION_FAILED` and changes nothing.
   */
  BatchResponse txn(1: TxnRequest request) throws (1: RequestError error),

  /**
   * Returns one page of keys. A key that exists during the whole scan is listed at least once. The
   * keys are in byte order only if the keyspace has an ordered index.
   */
  ScanResponse scan(1: ScanRequest request) throws (1: RequestError error),
}
