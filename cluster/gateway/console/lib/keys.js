// Reads, writes and lists keys through the REST API.

/** @import { Bytes } from "./bytes.js" */
/** @import { Search } from "./search.js" */
import { ApiError, hasStatus, path, request, send } from "./api.js";
import { bytesField, hexByte, toBase64, toBase64Url } from "./bytes.js";
import { run, runInParts } from "./commands.js";
import { allowsKey } from "./session.js";

export const TYPES = ["string", "hash", "list", "set", "zset", "stream"];

const LIST_LIMIT = 500;
/** The node ends a page of metadata early if the values are large. This bounds what it reads. */
const METADATA_REQUEST_COUNT_MAX = 8;

/**
 * @typedef {object} Metadata
 * @property {string} type As `TYPE` names it.
 * @property {number} length The number of bytes in a string, or of elements in a collection.
 * @property {number | null} expiresAtMs
 */

/**
 * A listed key.
 * @typedef {{key: Bytes, metadata?: Metadata}} Entry
 */

/**
 * @typedef {{field: Bytes | null, value: Bytes, score?: string}} Part
 * @typedef {Part & {id?: string, fields?: Part[]}} CollectionElement
 */

/**
 * @typedef {object} Sibling
 * @property {Bytes | null} value Null for a delete.
 * @property {number} writtenAtMs
 * @property {number | null} expiresAtMs
 */

/**
 * A key as it was read. A write that is based on it does not replace a later write.
 * @typedef {object} Item
 * @property {string} keyspace
 * @property {Bytes} key
 * @property {Bytes | null} value Null if the key does not exist or holds a collection.
 * @property {Metadata} [collection]
 * @property {string | null} version
 * @property {string | null} etag Opaque, and sent back as it was received.
 * @property {string | null} context The causal context, in a multi-master keyspace.
 * @property {number | null} expiresAtMs
 * @property {Sibling[]} siblings
 */

/**
 * Returns the item of a key that is assumed not to exist.
 * @param {string} keyspace
 * @param {Bytes} key
 * @returns {Item}
 */
export function absentItem(keyspace, key) {
  return {
    keyspace,
    key,
    value: null,
    version: null,
    etag: null,
    context: null,
    expiresAtMs: null,
    siblings: [],
  };
}

/**
 * @param {string} keyspace
 * @param {Bytes} key
 * @param {AbortSignal} [signal]
 * @returns {Promise<Item>}
 */
export async function readItem(keyspace, key, signal) {
  // A user who may run no commands can still see a string.
  const type = await run(keyspace, ["TYPE", key], signal).catch(() => "string");
  if (["string", "none"].includes(type)) return readString(keyspace, key, signal);
  const collection = await readMetadata(keyspace, key, signal);
  return { ...absentItem(keyspace, key), expiresAtMs: collection.expiresAtMs, collection };
}

/**
 * @param {string} keyspace
 * @param {Bytes} key
 * @param {AbortSignal} [signal]
 */
async function readMetadata(keyspace, key, signal) {
  return metadataOf(
    await request("GET", resource(keyspace, key, "elements"), { query: { limit: 1 }, signal }),
  );
}

/**
 * @param {string} keyspace
 * @param {Bytes} key
 * @param {AbortSignal} [signal]
 * @returns {Promise<Item>}
 */
async function readString(keyspace, key, signal) {
  const { body, etag } = await send("GET", resource(keyspace, key), { signal }).catch((error) => {
    if (!hasStatus(error, 404) || error.problem.code !== "not_found") throw error;
    return { body: /** @type {any} */ (error.problem), etag: null };
  });
  const sibling = (/** @type {any} */ it) => ({
    value: it.deleted ? null : bytesField(it, "value"),
    writtenAtMs: it.timestamp_ms,
    expiresAtMs: it.expires_at_ms ?? null,
  });
  return {
    keyspace,
    key,
    value: bytesField(body, "value"),
    version: body.version ?? null,
    etag,
    context: body.context ?? null,
    expiresAtMs: body.expires_at_ms ?? null,
    siblings: (body.siblings ?? []).map(sibling),
  };
}

/**
 * Replaces the item. Fails with status 412 if the key has changed since it was read.
 * @param {Item} item
 * @param {Bytes} bytes
 * @param {number | null} ttlMs Null selects the keyspace's default.
 */
export async function writeItem(item, bytes, ttlMs) {
  const query = { ttl_ms: ttlMs, context: item.context || null };
  await request("PUT", resource(item.keyspace, item.key), {
    bytes,
    query,
    headers: conditionOf(item),
  });
}

/** @param {Item} item */
export async function deleteItem(item) {
  const options = { query: { context: item.context || null }, headers: conditionOf(item) };
  await request("DELETE", resource(item.keyspace, item.key), options);
}

/**
 * Returns how many of the keys existed.
 * @param {string} keyspace
 * @param {Bytes[]} keys
 */
export async function deleteKeys(keyspace, keys) {
  const counts = await runInParts(keyspace, keys, (part) => [["UNLINK", ...part]]).catch(
    (error) => {
      // In redirect mode, the keys of a command must share a hash slot.
      if (!error.message.startsWith("CROSSSLOT")) throw error;
      return runInParts(keyspace, keys, (part) => part.map((key) => ["UNLINK", key]));
    },
  );
  return counts.reduce((sum, it) => sum + Number(it), 0);
}

/**
 * Returns the matching keys of one page, which may be none although more follow. A key that the
 * user may not read has no known type, and so matches only a search for every type.
 * @param {string} keyspace
 * @param {Search} search
 * @param {string} token Empty for the first page.
 * @param {AbortSignal} signal
 * @returns {Promise<{entries: Entry[], next: string | null}>}
 */
export async function listKeys(keyspace, search, token, signal, wantsMetadata = true) {
  const { prefix, matches, type } = search;
  const page = await listPage(keyspace, { prefix, token, hasMetadata: false }, signal);
  const entries = page.entries.filter(({ key }) => matches(key));
  const readable = entries.filter(({ key }) => allowsKey("read", keyspace, key));
  if (wantsMetadata)
    await addMetadata(keyspace, readable, { prefix, token, next: page.next }, signal);
  if (type === null) return { entries, next: page.next };

  const unknown = readable.filter((it) => !it.metadata).map((it) => it.key);
  const typesOf = (/** @type {Bytes[]} */ part) => part.map((key) => ["TYPE", key]);
  const types = await runInParts(keyspace, unknown, typesOf, signal);
  const typeOf = new Map(unknown.map((key, at) => [key, types[at]]));
  const typed = readable.filter((it) => (it.metadata?.type ?? typeOf.get(it.key)) === type);
  return { entries: typed, next: page.next };
}

/**
 * The metadata takes a second listing, because that omits the keys which the user may not read, and
 * costs too much for a page without a match. If it fails, the entries have no metadata.
 * @param {string} keyspace
 * @param {Entry[]} readable
 * @param {{prefix: Bytes, token: string, next: string | null}} page The page that listed them.
 * @param {AbortSignal} signal
 */
async function addMetadata(keyspace, readable, { prefix, token, next }, signal) {
  const missing = new Map(readable.map((entry) => [toBase64(entry.key), entry]));
  try {
    for (let sent = 0; missing.size > 0 && sent < METADATA_REQUEST_COUNT_MAX; sent++) {
      const part = await listPage(keyspace, { prefix, token, hasMetadata: true }, signal);
      for (const { key, metadata } of part.entries) {
        const entry = missing.get(toBase64(key));
        if (entry) entry.metadata = metadata;
        missing.delete(toBase64(key));
      }
      if (part.next === null || part.next === next) break;
      token = part.next;
    }
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
  }
}

/**
 * @param {string} keyspace
 * @param {{prefix: Bytes, token: string, hasMetadata: boolean}} page
 * @param {AbortSignal} signal
 * @returns {Promise<{entries: Entry[], next: string | null}>}
 */
export async function listPage(keyspace, { prefix, token, hasMetadata }, signal) {
  const encoded = Array.from(prefix, (byte) => `%${hexByte(byte)}`).join("");
  const metadata = hasMetadata ? "true" : null;
  const options = { query: { limit: LIST_LIMIT, page_token: token || null, metadata }, signal };
  const body = await request("GET", path`/keyspaces/${keyspace}/keys?prefix=` + encoded, options);
  const entries = body.keys.map((/** @type {any} */ it) => ({
    key: bytesField(it, "key"),
    metadata: hasMetadata ? metadataOf(it) : undefined,
  }));
  return { entries, next: body.next_page_token || null };
}

/**
 * @param {any} json
 * @returns {Metadata}
 */
function metadataOf({ type = "string", size, length, expires_at_ms: expiresAtMs = null }) {
  return { type, length: length ?? size, expiresAtMs };
}

/**
 * @param {string} keyspace
 * @param {Bytes} key
 */
function resource(keyspace, key, route = "keys") {
  return path`/keyspaces/${keyspace}/${route}/~${toBase64Url(key)}?key_encoding=base64url`;
}

/**
 * @param {Item} item
 * @returns {Record<string, string>}
 */
function conditionOf({ value, version, etag, context, collection }) {
  if (context !== null) return {};
  if (value === null && !collection) return { "if-none-match": "*" };
  if (etag === null && version !== null) {
    throw new Error("the key was read without an `ETag`, so nothing was changed. Check the proxy");
  }
  return { "if-match": etag ?? "*" };
}
